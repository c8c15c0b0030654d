"""CSV, nested fields, columns of token ids, and the limits of tables."""

import array
import csv
import gzip
import io
import json
import random
import resource

import pyarrow as pa
from pyarrow import ipc, parquet

import harness
from inputs_test import END, Case
from tables_test import joined

TEXTS = ['He said "no", twice; then\tleft.', "two\nlines", "caf\u00e9 \u20ac", "NA", " 007 "]
IDS = [[5, 6, 7], [], [70_000, 0], list(range(9000))]


def as_csv(rows, **dialect):
    out = io.StringIO()
    csv.writer(out, **dialect).writerows(rows)
    return out.getvalue()


def memory_limit(gigabytes):
    return lambda: resource.setrlimit(resource.RLIMIT_DATA, (int(gigabytes * 1e9),) * 2)


class Columns(Case):
    def refusal(self, arguments, **more):
        return self.worker(f"tokenize --out data --in {arguments}", code=2, **more)

    def write_all_forms(self, rows, schema=None):
        table = pa.Table.from_pylist(rows, schema)
        parquet.write_table(table, self.dir / "t.parquet", row_group_size=3, data_page_size=99)
        with ipc.new_stream(self.dir / "t.arrow", table.schema) as writer:
            writer.write_table(table, max_chunksize=3)
        self.write("t.jsonl", joined(json.dumps(row) for row in rows))
        return "t.parquet t.arrow t.jsonl"


class Csv(Columns):
    def test_what_spreadsheets_and_pandas_write(self):
        rows = [("id", "text"), *enumerate(TEXTS)]
        files = {
            "pandas.csv": as_csv(rows, lineterminator="\n").encode(),
            "excel.csv": as_csv(rows).encode("utf-8-sig"),
            "german.csv": as_csv(rows, delimiter=";").encode("utf-8-sig"),
            "sep.csv": ("sep=|\r\n" + as_csv(rows, delimiter="|")).encode(),
            "unicode.txt": as_csv(rows, delimiter="\t").encode("utf-16"),
            "quoted.tsv.gz": gzip.compress(
                as_csv(rows, delimiter="\t", quoting=csv.QUOTE_ALL).encode()
            ),
            "mac.csv": as_csv(rows).replace("\r\n", "\r").rstrip("\r").encode(),
            "single.csv": as_csv([row[1:] for row in rows], delimiter=";").encode(),
        }
        for name, content in files.items():
            self.write(name, content)
        self.worker(
            f"tokenize --in - {' '.join(files)} --field text --out data",
            stdin=files["pandas.csv"].decode(),
        )
        self.assertEqual(self.text(), joined(TEXTS) * (len(files) + 1))
        self.write("ansi.csv", as_csv(rows).encode("cp1252"))
        self.assertRegex(self.refusal("ansi.csv"), "ansi.csv:4: not UTF-8.*--encoding cp1252")
        self.worker("tokenize --in ansi.csv --encoding cp1252 --out data")
        self.assertEqual(self.text(), joined(TEXTS))

    def test_a_table_named_txt_needs_a_choice(self):
        for encoding in ("utf-8", "utf-16"):
            self.write("a.txt", "id\ttext\tssn\n1\ta\t11\n2\tb\t22\n".encode(encoding))
            self.assertRegex(self.refusal("a.txt"), "looks like a table.*--field")
            self.worker("tokenize --in a.txt --document-per-line --out lines")
        for prose in ("\tOne line\n\tTwo\n\tThree\n", "Part 1\tSea\nPart 2\tAir\nPart 3\tIce\n"):
            self.write("a.txt", prose)
            self.worker("tokenize --in a.txt --out prose")

    def test_damaged_utf8_is_not_taken_for_another_encoding(self):
        self.write("a.txt", "caf\u00e9\n\n".encode() * 9 + b"caf\xe9\n")
        self.assertRegex(self.refusal("a.txt"), "mostly UTF-8.*--skip-bad")
        self.assertIn("would garble", self.refusal("a.txt --encoding cp1252"))

    def test_headers_as_people_type_them(self):
        files = {
            "capital.csv": "ID,Text\n1,a\n",
            "bom.tsv": '\ufeff"TEXT\u00a0"\tid\na\t1\n',
            "single.csv": " Text \na\n",
            "header.csv": "id; text\n1;a\n",
            "padded.csv": '"id", "x, y", "Text"\n1, 5" nail,  a\n',
            "exact.csv": "Text,text\nb,a\n",
        }
        for name, content in files.items():
            self.write(name, content)
        self.worker(f"tokenize --in {' '.join(files)} --out data")
        self.assertEqual(self.text(), "a\n" * len(files))
        self.write("a.csv", "Text,TEXT\na,b\n")
        self.assertIn('choose "Text" or "TEXT" with --field', self.refusal("a.csv"))

    def test_spaces_after_separators_are_dropped_outside_quotes(self):
        texts = TEXTS * 30_000
        rows = ("1, " + as_csv([[text]], quoting=csv.QUOTE_ALL) for text in texts)
        self.write("a.csv", "id, text\n" + "".join(rows))
        self.worker("tokenize --in a.csv --out data")
        self.assertTrue(self.text() == joined(texts))

    def test_random_cells_across_blocks(self):
        draw = random.Random(1)
        texts = [
            "".join(draw.choices('a,;"\r\n\t \u00e9', k=draw.randint(1, 99))) for _ in range(999)
        ]
        texts = texts * 30 + ['long",\n' * 500_000] + texts
        self.write("a.csv", as_csv([("text", "n"), *((text, 1) for text in texts)]))
        self.worker("tokenize --in a.csv --out data")
        self.assertTrue(self.text() == joined(texts))

    def test_faults_are_named(self):
        self.write("a.csv", "Title\nid,text\n1,a\n")
        self.assertIn('must be the first row and has: "Title"', self.refusal("a.csv"))
        self.worker("tokenize --in a.csv --json-lines=false --out lines")
        self.write("a.csv", 'id,text\n1,a\n2,"b\n3,c\n')
        self.assertIn("quote in CSV row 3 is never closed", self.refusal("a.csv"))
        self.write("a.csv", "text," + "x" * 5_000_000 + "\na,b\n")
        self.assertIn("header is longer than the limit of 1 MiB", self.refusal("a.csv"))
        self.write("a.csv", "id,text\n1,a\n2,b,c\n3,d\n")
        self.assertIn("a.csv:3: the CSV row has 3 cells", self.refusal("a.csv"))
        self.worker("tokenize --in a.csv --skip-bad --out data")
        self.assertEqual(self.text(), "a\nd\n")


class Fields(Columns):
    def test_nested_fields(self):
        names = self.write_all_forms([{"n": 1, "doc": {"id": 2, "text": text}} for text in TEXTS])
        self.worker(f"tokenize --in {names} --field doc.text --out data")
        self.assertEqual(self.text(), joined(TEXTS) * 3)
        self.assertIn("--field: doc.text", self.refusal("t.jsonl"))

    def test_capitals_matter_only_between_similar_names(self):
        names = self.write_all_forms([{"Doc": {"Body ": "a"}, "Text": "b", "TEXT": "c"}])
        for field, text in (("doc.body", "a\n"), ("TEXT", "c\n")):
            self.worker(f"tokenize --in {names} --field {field} --out data")
            self.assertEqual(self.text(), text * 3)
        for name in names.split():
            self.assertRegex(self.refusal(name), "Text.*TEXT|TEXT.*Text")

    def test_token_ids(self):
        rows = [{"tokens": [*ids, 9], "attention_mask": [1] * len(ids) + [0]} for ids in IDS]
        names = self.write_all_forms(rows)
        for flags, end in (("", []), ("--separator 7", [7])):
            self.worker(f"tokenize --in {names} --field tokens --out data {flags}")
            expected = IDS[0] + IDS[2] + end + IDS[3] + end
            shard = array.array("I", (self.dir / "data/train-0.bin").read_bytes())
            self.assertEqual(list(shard), expected * 3)
        manifest = json.loads((self.dir / "data/dataset.json").read_text())
        self.assertEqual((manifest["vocab"], manifest["eos_id"]), (70_001, 7))
        said = self.refusal("t.parquet --field tokens --dtype uint16")
        self.assertIn("t.parquet:3: token id 70000, expected 0 to 65535", said)

    def test_token_ids_with_their_tokenizer(self):
        self.write_chat_tokenizer()
        rows = [{"input_ids": [5, END]}, {"input_ids": [6, 8]}]
        self.write_all_forms(rows, pa.schema({"input_ids": pa.list_(pa.uint16(), 2)}))
        self.assertIn("input_ids (token ids)", self.refusal("t.parquet"))
        self.worker("tokenize --in t.parquet t.arrow --field input_ids --tokenizer base --out data")
        self.assertEqual(self.ids(), [5, END, 0, 6, 8, 0] * 2)

    def test_conversations_point_to_the_python_worker(self):
        self.write_all_forms([{"messages": [{"role": "user", "content": "Hi"}]}])
        for name in ("t.parquet", "t.jsonl"):
            self.assertRegex(self.refusal(f"{name} --field messages"), "template.*diloco.sft")

    def test_text_that_starts_like_json(self):
        files = {"a.txt": '{"a": 1}\n{"b": 2}', "b.md": '{"name": "x"}\nis package.json.'}
        for name, text in files.items():
            self.write(name, text)
        self.worker("tokenize --in a.txt b.md --out data")
        self.assertEqual(self.text(), joined(files.values()))


class Limits(Columns):
    def write_repeated(self, text, rows):
        column = pa.DictionaryArray.from_arrays([0] * rows, [text])
        parquet.write_table(
            pa.table({"text": column}),
            self.dir / "t.parquet",
            compression="zstd",
            store_schema=False,
        )

    def test_long_rows_are_read_one_at_a_time(self):
        self.write_repeated("\0" * (24 << 20), 64)
        said = self.refusal("t.parquet --threads 1", preexec_fn=memory_limit(1))
        self.assertIn("t.parquet:1: a NUL", said)

    @harness.long
    def test_an_oversized_cell_is_refused_under_a_gigabyte(self):
        cell = "a" * (600 << 20)
        self.write_repeated(cell, 1)
        parquet.write_table(
            pa.table({"text": ["a"] * 99 + [cell]}), self.dir / "among.parquet", compression="zstd"
        )
        with ipc.new_file(
            self.dir / "t.arrow",
            pa.schema({"text": pa.string()}),
            options=ipc.IpcWriteOptions(compression="zstd"),
        ) as writer:
            writer.write_table(pa.table({"text": [cell]}))
        body = gzip.compress(b"a" * (1 << 20)) * 600
        self.write("t.csv.gz", gzip.compress(b'text\n"') + body)
        self.write("t.jsonl.gz", gzip.compress(b'{"text": "') + body)
        for name in ("t.parquet", "among.parquet", "t.arrow", "t.csv.gz", "t.jsonl.gz"):
            said = self.refusal(f"{name} --threads 1", preexec_fn=memory_limit(1))
            self.assertIn(f"{256 << 20} bytes", said, name)
            self.assertNotIn("damaged", said)


if __name__ == "__main__":
    harness.main()
