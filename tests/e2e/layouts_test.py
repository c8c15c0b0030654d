"""Directories are read as the `datasets` library reads them."""

import json
import os

import pyarrow as pa
from pyarrow import parquet

import harness
from inputs_test import Case

os.environ.update(HF_HUB_OFFLINE="1", HF_DATASETS_DISABLE_PROGRESS_BARS="1")

CARD = """---
license: mit
configs:
- config_name: en
  default: true
  data_files:
  - {split: train, path: [./en/b-*, "en/**/a.parquet"]}
  - {split: test, path: en/held*}
- config_name: de
  data_dir: de
---
# Corpus
"""


def pages(name, count=3):
    return [f"{name} page {i}" for i in range(count)]


class Layouts(Case):
    def put(self, *names):
        """Writes files whose rows say which file they are."""
        for name in names:
            texts = pages(name)
            if name.endswith(".parquet"):
                self.write(name, "")
                parquet.write_table(pa.table({"text": texts}), self.dir / name)
            elif name.endswith(".jsonl"):
                self.write(name, "".join(json.dumps({"text": text}) + "\n" for text in texts))
            else:
                self.write(name, "\n".join(texts))

    def read(self, arguments):
        self.said = self.worker(f"tokenize --out data --in {arguments}")
        return self.text().splitlines()

    def files(self, arguments):
        return [line.split()[0] for line in self.read(arguments)[::3]]

    def refusal(self, arguments):
        return self.worker(f"tokenize --out data --in {arguments}", code=2)

    def write_repositories(self):
        self.put("card/en/b-1.parquet", "card/en/x/a.parquet", "card/en/held.parquet")
        self.put("card/de/train.parquet", "card/de/dev.parquet", "card/old.parquet")
        self.write("card/README.md", CARD)
        self.put(*(f"pushed/data/{s}-00000-of-00001.parquet" for s in ("train", "test", "extra")))
        self.put("pushed/CHANGELOG.md", "pushed/SHA256SUMS", "pushed/load.py")
        self.put("dirs/train/b.jsonl", "dirs/train/a.jsonl", "dirs/val/a.jsonl", "dirs/load.py")
        self.put("names/c4-train.0.jsonl", "names/c4-validation.0.jsonl", "names/CITATION.cff")
        self.put("copies/a.parquet", "copies/a.jsonl")

    def test_repositories(self):
        self.write_repositories()
        self.assertEqual(self.files("card"), ["card/en/b-1.parquet", "card/en/x/a.parquet"])
        self.assertRegex(self.said, r"card/old.parquet: skipped, not in the subset en")
        self.assertRegex(self.said, r"card/en/held.parquet: skipped, not in the split train")
        self.assertIn("reading card/en/b-1.parquet, card/en/x/a.parquet", self.said)
        self.assertEqual(self.files("card --subset de --split dev"), ["card/de/dev.parquet"])
        self.assertEqual(
            self.files("pushed dirs names copies"),
            [
                "pushed/data/train-00000-of-00001.parquet",
                "dirs/train/a.jsonl",
                "dirs/train/b.jsonl",
                "names/c4-train.0.jsonl",
                "copies/a.parquet",
            ],
        )
        self.assertIn("chooses among: extra, test, train", self.refusal("pushed --split dev"))
        self.assertIn("--subset chooses among: en, de", self.refusal("card --subset fr"))

    def test_hub_cache(self):
        self.put("blob.jsonl", "hub/snapshots/old/train.jsonl", "hub/snapshots/new/test.jsonl")
        (self.dir / "hub/blobs").mkdir()
        (self.dir / "blob.jsonl").rename(self.dir / "hub/blobs/1")
        (self.dir / "hub/snapshots/new/train.jsonl").symlink_to("../../blobs/1")
        self.assertIn("name one: hub/snapshots/new, hub/snapshots/old", self.refusal("hub"))
        self.write("hub/refs/main", "new")
        self.assertEqual(self.files("hub"), ["blob.jsonl"])
        self.assertIn("hub/snapshots/old: skipped", self.said)

    def test_folders_of_text(self):
        books = ["books/a.txt", "books/b.md", "books/c.txt", "books/test pilot.txt"]
        self.put(*books, "ptb/ptb.test.txt", "ptb/ptb.train.txt", "linked/v2/a.txt")
        (self.dir / "linked/v3").symlink_to("v2")
        (self.dir / "linked/latest.txt").symlink_to("v2/a.txt")
        self.assertEqual(
            self.files("books ptb linked"),
            [name.split()[0] for name in books] + ["ptb/ptb.train.txt", "linked/v2/a.txt"],
        )
        self.assertIn("books/test pilot.txt: named like a validation or test split", self.said)

    def test_a_list_with_plain_splits_is_refused_until_settled(self):
        self.put("d/test.jsonl", "d/train.jsonl", "e/train/a.jsonl", "e/val/a.jsonl")
        both = "d/test.jsonl d/train.jsonl"
        self.assertRegex(self.refusal(both), "d/test.jsonl: named like.*--split all")
        self.assertEqual(self.files(f"{both} --split all"), both.split())
        self.assertEqual(self.files(f"{both} --split train"), ["d/train.jsonl"])
        self.assertIn("e/val/: named like", self.refusal("e/train/ e/val/"))
        self.assertEqual(self.files("e/train e/val --split dev"), ["e/val/a.jsonl"])
        for ordinary in ("d/dev-blog.jsonl d/news.jsonl", "dev/a.jsonl d/news.jsonl"):
            self.put(*ordinary.split())
            self.assertEqual(self.files(ordinary), ordinary.split())

    def test_token_shards_of_several_splits_are_refused_until_settled(self):
        for name, last in (("train", 3), ("val", 4)):
            self.write(f"t/web_{name}_0.bin", bytes([1, 0, 2, 0, last, 0]) * 500)
        local = "train-local --steps 1 --seq-len 16 --data t/web_train_0.bin t/web_val_0.bin"
        self.assertIn("t/web_val_0.bin: named like", self.worker(local, code=2))
        self.worker(f"{local} --split train")
        index = "data index t --dtype uint16"
        self.assertIn("--valid none", self.ctl(index, code=2))
        self.ctl(f"{index} --valid none")

    def test_a_list_is_taken_as_given_but_checked(self):
        names = ["d/load.py", "d/test-pilots.jsonl"]
        names += ["d/train-00000-of-00001.jsonl", "d/train-00000-of-00002.jsonl"]
        self.put(*names)
        self.assertEqual(self.files(",".join(names)), names)
        for note in ("d/load.py: read as part", "pilots.jsonl: named like", "an earlier save"):
            self.assertIn(note, self.said)
        self.assertIn("name the dataset's directory", self.refusal(f"{names[1]} --split train"))

    def test_a_pattern_in_the_layout_of_the_hub_gives_one_split(self):
        self.put("d/Test.jsonl", "d/train.jsonl", "d/validation.jsonl")
        self.assertEqual(self.files("d/*.jsonl"), ["d/train.jsonl"])
        self.assertEqual(self.files("d/*.jsonl --split test"), ["d/Test.jsonl"])

    def test_names_that_may_be_splits_are_refused_until_settled(self):
        names = ["d/dev-blog-posts.jsonl", "d/news.jsonl", "d/test_reports.jsonl"]
        self.put(*names)
        for place in ("d", "d/*.jsonl"):
            self.assertRegex(self.refusal(place), "dev-blog-posts.jsonl, d/test_reports.*--split")
            self.assertEqual(self.files(f"{place} --split all"), names)
            self.assertEqual(self.files(f"{place} --split train"), ["d/news.jsonl"])
        self.put("more/train.jsonl", "more/holdout.jsonl")
        self.assertIn("whether to train on more/holdout.jsonl", self.refusal("more"))

    def test_source_code_has_no_splits(self):
        names = ["src/eval.py", "src/model.py", "src/test/a.py", "src/train.py"]
        self.put(*names)
        self.assertEqual(self.files("src"), names)

    def test_a_second_format_is_refused(self):
        self.put("d/a.parquet", "d/b.jsonl", "e/a.jsonl", "e/a.jsonl.bak")
        self.assertRegex(self.refusal("d"), "mixes formats.*d/b.jsonl")
        self.assertRegex(self.refusal("e"), "mixes formats.*e/a.jsonl.bak")
        self.assertEqual(self.files("d/*"), ["d/a.parquet", "d/b.jsonl"])

    def test_a_repository_leaves_out_a_second_format_only_if_it_is_a_copy(self):
        self.put("d/parquet/a.parquet", "d/jsonl/a.jsonl", "d/banner.png")
        self.write("d/README.md", "---\nlicense: mit\n---\n")
        self.assertEqual(self.files("d"), ["d/parquet/a.parquet"])
        self.put("d/parquet/b.parquet", "d/more.jsonl")
        self.assertRegex(self.refusal("d"), "mixes formats.*d/more.jsonl")

    def test_secrets_are_read_only_if_they_are_named(self):
        key = "-----BEGIN " + "PRIVATE KEY-----\n" + "A" * 64
        for number, (name, content) in enumerate(
            (("worker.env", "A=1"), ("keys/tls.key", "k"), ("notes.txt", "Mine:\n" + key))
        ):
            self.put(f"{number}/a.jsonl", f"{number}/b.txt")
            self.write(f"{number}/{name}", content)
            for place in (f"{number}", f"{number}/**/*"):
                self.assertIn(f"{name}: looks like a private key", self.refusal(place))
            self.assertIn(content.splitlines()[0], self.read(f"{number}/{name}"))

    def test_layouts_that_are_not_read_are_named(self):
        self.put("delta/_delta_log/0.json", "delta/a.parquet", "mds/index.json", "mds/0.mds")
        self.assertIn("Delta Lake", self.refusal("delta"))
        self.assertIn("MosaicML", self.refusal("mds"))

    def test_only_the_listed_files_of_a_saved_split(self):
        self.put("d/train/new.parquet", "d/train/old.parquet", "d/test/new.parquet")
        self.write("d/dataset_dict.json", '{"splits": ["train", "test"]}')
        self.write("d/train/state.json", '{"_data_files": [{"filename": "new.parquet"}]}')
        self.assertEqual(self.files("d"), ["d/train/new.parquet"])
        self.assertIn("d/train/old.parquet: skipped", self.said)

    @harness.long
    def test_documents_equal_those_of_load_from_disk(self):
        import datasets

        def rows(name, count):
            return datasets.Dataset.from_dict({"text": pages(name, count)})

        saved, both = str(self.dir / "saved"), str(self.dir / "both")
        rows("stale", 9).save_to_disk(saved, num_shards=3)
        rows("current", 6).save_to_disk(saved, num_shards=2)
        datasets.load_from_disk(saved).map(lambda _: {"text": "cached"})
        self.assertEqual(self.read("saved"), list(datasets.load_from_disk(saved)["text"]))
        self.assertRegex(self.said, r"data-00002-of-00003.arrow: skipped")
        datasets.DatasetDict(gone=rows("gone", 1)).save_to_disk(both)
        datasets.DatasetDict(train=rows("public", 4), test=rows("secret", 2)).save_to_disk(both)
        self.assertEqual(self.read("both"), pages("public", 4))
        self.assertEqual(self.read("both --split test"), pages("secret", 2))
        for split in ("train", "test"):
            rows(split, 2).save_to_disk(str(self.dir / "apart" / split))
        self.assertEqual(self.read("apart"), pages("train", 2))

    @harness.long
    def test_documents_equal_those_of_load_dataset(self):
        import datasets

        self.write_repositories()
        self.write("pushed/README.md", "---\nlicense: mit\n---\n")
        for name, subset, split in (
            ("card", None, "train"),
            ("card", None, "test"),
            ("card", "de", "validation"),
            ("pushed", None, "train"),
            ("pushed", None, "extra"),
            ("dirs", None, "train"),
            ("dirs", None, "validation"),
            ("names", None, "train"),
            ("copies", None, "train"),
        ):
            with self.subTest(name=name, subset=subset, split=split):
                cache = f"cache-{name}-{subset}"
                loaded = datasets.load_dataset(
                    str(self.dir / name), subset, split=split, cache_dir=str(self.dir / cache)
                )
                flags = f"--split {split}" + (f" --subset {subset}" if subset else "")
                self.assertEqual(self.read(f"{name} {flags}"), list(loaded["text"]))
                self.assertEqual(self.read(f"{cache} --split {split}"), list(loaded["text"]))
        cache = str(self.dir / "cache-card-None")
        datasets.load_dataset(str(self.dir / "card"), "de", cache_dir=cache)
        self.assertIn("several datasets or versions", self.refusal(cache))


if __name__ == "__main__":
    harness.main()
