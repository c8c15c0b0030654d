"""Parquet and Arrow corpora, written by pyarrow."""

import gzip
import json

import pyarrow as pa
from pyarrow import ipc, parquet

import harness
from inputs_test import LINE, Case

TEXTS = [f"{i} caf\u00e9 \U0001f642\r\n\n{LINE}" for i in range(150)]
TEXTS += ['{"text": "no JSON"}', " "]
ROWS = [None, *TEXTS[:70], "", None, *TEXTS[70:]]
BLANK_NOTE = "rows with a null text: 2; records with an empty text: 1"
FORMATS = ("parquet", "file", "stream")


def joined(texts):
    return "".join(text + "\n" for text in texts)


class Tables(Case):
    def write_table(self, name, values=ROWS, form="parquet", column="text", **options):
        # The nested column in front shifts Parquet's column numbers.
        table = pa.table({"meta": [{"id": 1, "text": "no"}] * len(values), column: values})
        if form == "parquet":
            parquet.write_table(table, self.dir / name, row_group_size=100, **options)
            return
        new = ipc.new_file if form == "file" else ipc.new_stream
        with new(self.dir / name, table.schema, options=ipc.IpcWriteOptions(**options)) as writer:
            writer.write_table(table, max_chunksize=100)

    def refused(self, arguments, cause):
        said = self.worker(f"tokenize --out data --in {arguments}", code=2)
        self.assertIn(cause, said)
        self.assertTrue(harness.one_line(said), said)
        self.assertFalse((self.dir / "data/dataset.json").exists())

    def test_every_format_type_and_codec(self):
        kinds = (pa.string(), pa.large_string(), pa.string_view(), pa.binary())
        arrays = [pa.array(ROWS, kind) for kind in kinds] + [pa.array(ROWS).dictionary_encode()]
        cases = [{"form": form, "values": values} for form in FORMATS for values in arrays]
        cases += [{"compression": codec} for codec in ("none", "gzip", "zstd", "brotli", "lz4")]
        cases += [{"form": "file", "compression": "lz4"}, {"data_page_version": "2.0"}]
        for i, case in enumerate(cases):
            self.write_table(f"part-{i}", **case)
        self.write_table("part-empty", pa.array([], pa.string()))
        self.write_table("part-nulls", [None] * 3)
        said = self.worker("tokenize --in part-* --out data --threads 2")
        self.assertEqual(self.text(), joined(TEXTS) * len(cases))
        self.assertEqual(said.count(BLANK_NOTE), len(cases))
        self.assertIn("part-empty: contains no text", said)
        self.assertIn("part-nulls: rows with a null text: 3", said)

    def test_all_tools_agree_with_json_lines(self):
        self.export_new_run("base")
        self.write_table("table", column="body")
        self.write("lines", joined(json.dumps({"body": text}) for text in TEXTS))
        results = []
        for name in ("table", "lines"):
            source = f"{name} --field body"
            said = self.worker(f"train-tokenizer --in {source} --out t.model --vocab 330")
            said += self.worker(f"tokenize --in {source} --tokenizer t.model --out data --parts 2")
            said += self.worker(f"eval --text {source} --model base --tokenizer t.model --json")
            self.assertEqual(said.count(BLANK_NOTE), 3 if name == "table" else 0)
            files = {path.name: path.read_bytes() for path in (self.dir / "data").iterdir()}
            results.append((files, json.loads(said.splitlines()[-1])))
        self.assertEqual(*results)

    def test_resuming_and_stopping_inside_a_table(self):
        texts = [f"{i} {LINE * 100}" for i in range(300)]
        *rows, last = (list(f"{text}\n".encode()) for text in [*texts, "last"])
        self.write_table("ids", [None, *rows, [1, None], last])
        command = "tokenize --in ids --field text --dtype uint16 --out data"
        self.assertIn("ids:302: a null among", self.worker(command, code=2))
        self.assertIn("resuming after", self.worker(f"{command} --skip-bad"))
        self.assertEqual(self.text(), joined([*texts, "last"]))
        self.write_table("table", [*texts, "\0"])
        self.export_new_run("base")
        said = self.worker("eval --model base --tokenizer bytes --text table --tokens 128")
        self.assertIn("over 128 tokens", said)
        self.assertNotIn("NUL", said)

    def test_unusable_tables_are_named(self):
        self.write_table("other", column="body")
        self.refused("other", "with --field. The columns are: meta.id (int64), meta.text, body")
        self.refused("other --field meta", 'other: no string column "meta"')
        self.write("packed", gzip.compress((self.dir / "other").read_bytes()))
        self.refused("packed", "name the file itself")
        for form in FORMATS:
            self.write_table("cut", form=form)
            self.write("cut", (self.dir / "cut").read_bytes()[:-100])
            kind = "a Parquet" if form == "parquet" else "an Arrow"
            self.refused("cut --skip-bad", f"cut: is {kind} table that is cut short")
        self.write_table("bad", compression="none", write_page_checksum=True)
        self.write("bad", (self.dir / "bad").read_bytes().replace(b"miller", b"tiller"))
        self.refused("bad", "checksum")


if __name__ == "__main__":
    harness.main()
