"""Makes the good inputs from which the fuzz targets start.

The function NAME yields those of NAME_fuzz.cc, whose first comment describes their form. They are
the same on every machine.
"""

import base64
import gzip
import hashlib
import json
import re
import struct
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
GOLDEN = HERE.parent / "golden"
EXAMPLES = HERE.parent.parent / "deploy" / "examples"
DIGEST_BYTES = 32
# This is a Zstandard frame of eight raw bytes.
ZSTD_FRAME = b"\x28\xb5\x2f\xfd\x20\x08\x41\0\0one\ntwo\n"

Seeds = Callable[[], Iterator[bytes]]
SEEDS: dict[str, Seeds] = {}


def seeds(function: Seeds) -> Seeds:
    SEEDS[function.__name__] = function
    return function


def files(*patterns: str) -> Iterator[bytes]:
    """Yields the golden files that match. Each pattern must match at least one."""
    for pattern in patterns:
        paths = sorted(GOLDEN.glob(pattern))
        if not paths:
            raise FileNotFoundError(GOLDEN / pattern)
        yield from (path.read_bytes() for path in paths)


def pieces(choice: int, *parts: object) -> bytes:
    """Joins an input in the form of pieces.h. A list or a dictionary becomes JSON."""
    return bytes([choice]) + b"\n~~\n".join(map(as_bytes, parts))


def named(name: str, content: object = "") -> bytes:
    return name.encode() + b"\n" + as_bytes(content)


def as_bytes(part: object) -> bytes:
    if isinstance(part, bytes):
        return part
    return (part if isinstance(part, str) else json.dumps(part)).encode()


def field(number: int, content: bytes) -> bytes:
    """Encodes a length-delimited protobuf field of less than 16 KiB."""
    size = len(content)
    length = [size] if size < 128 else [size & 127 | 128, size >> 7]
    return bytes([number << 3 | 2, *length]) + content


def npy(descr: str, ids: bytes) -> bytes:
    text = f"{{'descr': '{descr}', 'fortran_order': False, 'shape': (4,), }}"
    header = text.encode().ljust(117) + b"\n"
    return b"\x93NUMPY\x01\0" + struct.pack("<H", len(header)) + header + ids


@seeds
def token_file() -> Iterator[bytes]:
    ids = struct.pack("<4H", 7, 500, 0, 12)
    wide = struct.pack("<4I", 7, 500, 0, 12)
    index = (
        b"MMIDIDX\0\0"
        + struct.pack("<QBQQ", 1, 8, 2, 3)
        + struct.pack("<2i", 3, 1)
        + struct.pack("<2q", 0, 6)
        + struct.pack("<3q", 0, 1, 2)
    )
    for magic, version, content in ((20240520, 1, ids), (20240801, 7, wide)):
        header = struct.pack("<3i", magic, version, 4).ljust(1024, b"\0")
        yield b"\x02\0" + header + content
    for descr, content in (("<u2", ids), ("<i4", wide), ("|u1", b"abcd")):
        yield b"\x03\0" + npy(descr, content)
    split = 256 * len(index) // (len(index) + len(ids)) + 1
    yield b"\x04" + bytes([split]) + index + ids
    yield b"\0\0" + ids
    yield b"\x01\0" + wide


@seeds
def safetensors() -> Iterator[bytes]:
    header = json.dumps(
        {
            "__metadata__": {"format": "pt"},
            "a": {"dtype": "F32", "shape": [2, 1], "data_offsets": [0, 8]},
            "b": {"dtype": "BF16", "shape": [3], "data_offsets": [8, 14]},
        }
    ).encode()
    yield struct.pack("<Q", len(header)) + header + bytes(14)


@seeds
def hf_config() -> Iterator[bytes]:
    shape = {
        "num_hidden_layers": 2,
        "hidden_size": 64,
        "num_attention_heads": 4,
        "num_key_value_heads": 2,
        "intermediate_size": 128,
        "vocab_size": 300,
        "rms_norm_eps": 1e-5,
        "max_position_embeddings": 256,
        "tie_word_embeddings": True,
    }
    for family, name in (("llama", "Llama"), ("qwen2", "Qwen2"), ("qwen3", "Qwen3")):
        for rope in (
            dict[str, object](),
            {"rope_scaling": {"type": "linear", "factor": 2.0}},
            {
                "rope_parameters": {
                    "rope_type": "llama3",
                    "rope_theta": 5e5,
                    "factor": 8.0,
                    "low_freq_factor": 1.0,
                    "high_freq_factor": 4.0,
                    "original_max_position_embeddings": 64,
                }
            },
        ):
            yield json.dumps(
                {**shape, **rope, "model_type": family, "architectures": [name + "ForCausalLM"]}
            ).encode()


@seeds
def manifest() -> Iterator[bytes]:
    yield json.dumps(
        {
            "format": 1,
            "dtype": "uint16",
            "vocab": 300,
            "tokenizer": "bytes",
            "tokenizer_digest": "",
            "eos_id": -1,
            "shards": [
                {
                    "file": "train-0.bin",
                    "split": "train",
                    "file_bytes": 8,
                    "digest": "0" * 64,
                    "tokens": 4,
                    "documents": 1,
                    "text_bytes": 9,
                    "max_id": 12,
                }
            ],
        }
    ).encode()


@seeds
def text() -> Iterator[bytes]:
    lines = b'{"text": "one"}\n{"text": "two \\u00e9"}\n'
    yield b"\x02" + lines
    yield b"\x02" + gzip.compress(lines, mtime=0)
    yield b"\x00one\ntwo\n\nthree"
    yield b"\x01" + gzip.compress(b"one\ntwo\n", mtime=0) + gzip.compress(b"three\n", mtime=0)
    yield b"\x01" + ZSTD_FRAME


@seeds
def part_file() -> Iterator[bytes]:
    yield from files("part_*")


@seeds
def tokenizer() -> Iterator[bytes]:
    """Yields a model of six pieces, as sentencepiece_model.proto has them."""

    def piece(text: bytes, score: float, kind: int) -> bytes:
        body = (
            b"\x0a"
            + bytes([len(text)])
            + text
            + b"\x15"
            + struct.pack("<f", score)
            + b"\x18"
            + bytes([kind])
        )
        return b"\x0a" + bytes([len(body)]) + body

    trainer = b"\x18\x02"  # The model is BPE.
    yield (
        piece(b"<unk>", 0, 2)
        + piece(b"<s>", 0, 3)
        + piece(b"</s>", 0, 3)
        + piece(b"ab", -1, 1)
        + piece(b"a", -2, 1)
        + piece(b"b", -3, 1)
        + b"\x12"
        + bytes([len(trainer)])
        + trainer
    )


@seeds
def tokenizer_json() -> Iterator[bytes]:
    for path in sorted(GOLDEN.glob("tokenizers/*.json")):
        if path.name != "cases.json":
            yield path.read_bytes() + b"\0one<s> 12  \xe2\x96\x81two</s>\n"


@seeds
def sparse() -> Iterator[bytes]:
    yield bytes.fromhex("4000 0200 803f 8040 05 0334")
    yield bytes.fromhex("0010 8000 803f 8040" + "55" * 32) + bytes(range(112))
    yield bytes.fromhex("4090 0002" + "803f" * 8 + "55" * 128 + "a7" * 448)


@seeds
def enrolment() -> Iterator[bytes]:
    body = bytes(range(56)) + b"vm.example.org:7600"
    body += hashlib.sha256(body).digest()[:4]
    yield b"diloco1." + base64.urlsafe_b64encode(body).rstrip(b"=")
    for name in ("client.csr", "client.crt"):
        yield (HERE / name).read_bytes()
    yield b"".join(files("runs/8d47e98/tls/revoked/tls.*", "runs/8d47e98/tls/revoked/ca.crt"))


@seeds
def store_reply() -> Iterator[bytes]:
    for code in (b"NoSuchKey", b"QuotaExceeded", b"AccessDenied"):
        yield (b"<Error><Code>" + code + b"</Code><Message>the region &amp; more</Message></Error>")
    yield (
        b"<ListBucketResult><Contents><Key>run/a&lt;b</Key></Contents>"
        b"<IsTruncated>true</IsTruncated><NextContinuationToken>t"
        b"</NextContinuationToken></ListBucketResult>"
    )


@seeds
def aws_profile() -> Iterator[bytes]:
    yield (b"[default]\r\naws_access_key_id = 'A' # lab\r\naws_secret_access_key=\"s/+=\"\r\n")
    yield (b'[profile "default"]\ns3 =\n  region = a\nregion: b\ncredential_process = "/a b" c\n')
    yield json.dumps(
        {
            "Version": 1,
            "AccessKeyId": "A",
            "SecretAccessKey": "S",
            "Expiration": "2030-01-31T12:00:00Z",
        }
    ).encode()


def records(segment: bytes) -> Iterator[bytes]:
    """Yields the type and the payload of each record in a journal's segment."""
    offset = 40
    while offset + 20 <= len(segment):
        (size,) = struct.unpack_from("<I", segment, offset)
        yield segment[offset + 4 : offset + 8] + segment[offset + 20 : offset + 20 + size]
        offset += (20 + size + 7) // 8 * 8


@seeds
def journal() -> Iterator[bytes]:
    yield pieces(0, *files("flatten_by_name/state/journal.head", "flatten_by_name/state/*.log"))
    for segment in files(
        "runs/6c21ec6/stages/state/*.log",
        "runs/a063b10/spectral/state/*.log",
        "runs/f32423b/streaming/state/*.log",
    ):
        first = list(records(segment))[:32]
        yield pieces(1, *first)
        yield pieces(2, bytes(range(100, 112)), *first[:16])


def stored_object(key: str, content: bytes) -> bytes:
    return named(key, content if key.startswith("files/") else content[:-DIGEST_BYTES])


@seeds
def store_object() -> Iterator[bytes]:
    root = GOLDEN / "runs/134b5c9/store/objects"
    objects = {
        str(path.relative_to(root)): path.read_bytes()
        for pattern in ("journal/00000000000[1-8]", "files/*", "manifests/f00/v00000[01]*/*")
        for path in sorted(root.glob(pattern))
    }
    singles = [stored_object(*entry) for entry in objects.items()]
    settings = hashlib.sha256(*files("runs/134b5c9/store/objects/files/*")).hexdigest()
    yield pieces(0, *singles, named("SHA256SUMS", f"{settings}  settings.txt\n"))
    packed = [field(1, objects[f"journal/{n:012}"][:-DIGEST_BYTES]) for n in (1, 2, 3)]
    with zipfile.ZipFile(GOLDEN / "runs/15600ba/store/objects.zip") as archive:
        summary = stored_object("summary", archive.read("summary"))
    yield pieces(1, named(f"packs/{3:012}-{1:012}", b"".join(packed)), *singles[3:9], summary)
    yield pieces(1, named("STORE", field(1, b"s3://a") + field(8, b"\x08\x01")), *singles[:3])
    yield pieces(
        0, "uploads/f00/r000004/a.b47b/00000.0", "packs/000000000128", "files/" + "0" * 64 + ".3"
    )


@seeds
def frame() -> Iterator[bytes]:
    order = ("fp32", "fp16", "bf16", "int8", "e3m0", "int8_buckets")  # kCodecs has this order.
    for choice, codec in enumerate(order):
        (part,) = files(f"part_{codec}.bin")
        yield pieces(choice, part[32:34], part[88:], part[:88])
    for choice in (6, 7):
        yield pieces(choice, b"\x40\0", bytes.fromhex("0200 803f 8040 05 0334"))
    yield pieces(8, b"\x05\0", bytes.fromhex("80bf 80cf06"))
    yield pieces(0, b"\x08\0", "", "", ZSTD_FRAME)


@seeds
def state_file() -> Iterator[bytes]:
    for history in files("flatten_by_name/state/history.json", "runs/6c21ec6/*/state/history.json"):
        yield pieces(0, history)
    yield pieces(1, *files("runs/8d47e98/tls/state/security/registry.json"))
    yield pieces(2, *files("runs/6c21ec6/stages/scratch-0/identity.json"))
    counts = "format input bytes lines training documents text_bytes tokens repaired skipped"
    unfinished = {"job": "ab", "replaced": ["a.bin"], "dataset": json.loads(next(manifest()))}
    yield pieces(3, dict.fromkeys(counts.split(), 1) | unfinished)
    scalar = b"\x10\x07" + field(5, field(1, field(1, b"loss") + b"\x15" + struct.pack("<f", 2)))
    yield pieces(4, "torn", field(3, b"brain.Event:2"), scalar, field(7, b"\x08\x01"), scalar)


@seeds
def checkpoint() -> Iterator[bytes]:
    """Yields the golden headers, with their buffers and shares cut down to a few values."""
    for file in files(
        "checkpoint-?.ckpt",
        "runs/6c21ec6/stages/scratch-0/update-0.record",
        "runs/*/islands/scratch-0/*.ckpt",
    ):
        version, size = struct.unpack_from("<II", file, 8)
        header = json.loads(file[16 : 16 + size])
        for buffer in header["buffers"]:
            buffer["elements"] = 2
        shares = []
        for rank, share in enumerate(header.get("shares", [])):
            share.update(digest=f"@{rank}", ranges=[[2 * rank, 2]])
            for part in share.get("parts", []):
                part.update(elements=4, first=1, count=2)
            shares.append(bytes(8 * (len(header["share_buffers"]) + len(share.get("parts", [])))))
        yield pieces(version, header, bytes(8 * len(header["buffers"])), *shares)


def example(name: str) -> str:
    """Returns an example without its comments, which would take most of the mutations."""
    return re.sub(r"(?m)^ *#.*\n| +#.*|^\n", "", (EXAMPLES / name).read_text())


@seeds
def run_file() -> Iterator[bytes]:
    changes = "sync.interval = 50\ntrain.tokens = 1.5M\nsync.quorum = 50%\nouter.lr = auto\n"
    for name in ("run.yaml", "../papers/opendiloco-150m.yaml"):
        yield pieces(0, example(name), "", changes)
    for run in ("a063b10/adam", "ccb183b/sparse", "f32423b/streaming"):
        yield pieces(0, *files(f"runs/{run}/run.yaml", f"runs/{run}/state/settings.txt"))
    (dataset,) = files("runs/6c21ec6/data/dataset.json")
    yield pieces(
        0,
        "run: {name: a}\n"
        "model: {from: config, layers: 2, hidden: 8, heads: 1, ffn: 16, vocab: 256}\n"
        "data: {seq_len: 32, manifest: dataset.json, assignment: leased,\n"
        '  mixture: {"train-0*": 3, train-1.bin: 1}}\n'
        "train: {tokens: 90k, batch_tokens: 64, optimizer: {betas: [0.9, 0.95]}}\n"
        "sync: {interval: 10, deadline: 1.5m, fragments: 2}\n"
        "keep: {free_space: 1GiB}\n",
        "",
        "data.mixture = {train-0.bin: 1}\n",
        named("dataset.json", dataset),
    )


@seeds
def worker_file() -> Iterator[bytes]:
    yield pieces(0, example("worker.yaml"), named("micro_batch", "1.5k"), named("name", "$WORD"))
    yield pieces(
        0,
        *files("runs/6c21ec6/stages/worker-0.yaml"),
        named("island.timeout", "2.5m"),
        named("bulk.max_rate", "10MiB/s"),
        named("proxy", "http://user:p%40ss@proxy.invalid:3128"),
    )
    yield pieces(0, "scratch: ~/${WORD}", *(named(n, n) for n in ("3.0e-4", "64MiB", "4e18", "2d")))


@seeds
def address() -> Iterator[bytes]:
    yield pieces(0, "http://user:p%40ss@proxy.invalid:3128/", "HTTP/1.1 200 OK\r\nA: b\r\n\r\n")
    yield pieces(0, "[::1]:8080", "HTTP/1.0 407 Login\n\n")
    for url in (
        "owner/name@refs/pr/1",
        "hf://datasets/owner/name@refs/convert/parquet/data/*.parquet",
        "hf://datasets/owner/name@a%2Fb/x",
        "s3://bucket/run=1/",
        "https://store.invalid:9000",
        "ipv6:%5B::1%25lo%5D:5",
        "127.0.0.1",
        "~/${WORD}/$WORD",
    ):
        yield pieces(0, url)


def hub_replies() -> Iterator[bytes]:
    commit = "a" * 40
    names = ("config.json", "additional_chat_templates/tools.jinja", "model.safetensors")
    yield pieces(0, {"sha": commit, "siblings": [{"rfilename": name} for name in names]})
    tree = [{"type": "file", "path": "data/..a"}, {"type": "directory", "path": "data"}]
    yield pieces(0, tree, '<https://hub.invalid/tree?cursor=a>; rel="next"')
    yield pieces(
        0,
        "",
        "",
        named("refs/main", commit),
        named(".deferred_refs/main", f"{commit} {commit}"),
        named(f"trees/{commit}.json", {"files": dict.fromkeys(names, 0)}),
        named(f"snapshots/{commit}/model.safetensors.index.json", {"weight_map": {"a": "b"}}),
    )


def dataset_directories() -> Iterator[bytes]:
    card = (
        "---\nconfigs:\n- config_name: en\n  default: true\n  data_dir: data\n  data_files:\n"
        '  - {split: train, path: ["**/train-*"]}\n- config_name: de\n'
        '  data_files: {test: "*.csv"}\n- {config_name: all, data_files: "data/*"}\n---\nText\n'
    )
    shards = [named(f"data/{split}-00000-of-00001.parquet", "a") for split in ("train", "test")]
    yield pieces(1, "train", "en", named("README.md", card), named("a.csv", "a"), *shards)
    yield pieces(1, "test", "", *shards)
    yield pieces(
        1,
        "",
        "",
        named("dataset_dict.json", {"splits": ["train"]}),
        named("train/state.json", {"_data_files": [{"filename": "data-0.arrow"}]}),
        named("train/dataset_info.json", {}),
        named("train/data-0.arrow", "a"),
    )
    info = {"splits": {"train": {"name": "train"}}}
    yield pieces(1, "", "", named("dataset_info.json", info), named("a-train.arrow", "a"))


def model_directories() -> Iterator[bytes]:
    (tensors,) = files("flatten_by_name/state/inputs/model/tensors.json")
    frozen = {"base": {"fp32": 1, "bf16": [2]}}
    yield pieces(2, [["a", [2], "buffer"], frozen], frozen, named("tensors.json", tensors))
    index = named("model.safetensors.index.json", {"weight_map": {"a": "a.safetensors"}})
    yield pieces(2, "", "", index, named("a.safetensors", next(safetensors())))
    token = {"content": "<|end|>", "special": True, "lstrip": False}
    config = {"eos_token": token, "added_tokens_decoder": {"2": token}}
    ends = named("generation_config.json", {"eos_token_id": [1, 2]})
    yield pieces(2, "", "", named("tokenizer_config.json", config), ends)
    special = {"eos_token": "</s>", "additional_special_tokens": ["<a>"]}
    added = named("added_tokens.json", {"<a>": 2})
    yield pieces(2, "", "", named("special_tokens_map.json", special), added)


@seeds
def repository() -> Iterator[bytes]:
    yield from hub_replies()
    yield from dataset_directories()
    yield from model_directories()


@seeds
def wire() -> Iterator[bytes]:
    """Yields the golden messages, in the order of the target's parsers."""
    patterns = "join_request heartbeat* eval_report begin_request join_response view*"
    patterns += " resolve_response settings"
    for choice, pattern in enumerate(patterns.split()):
        for text in files(f"wire/codecs/{pattern}.txt"):
            yield pieces(choice, bytes.fromhex(text.decode()))


@seeds
def table() -> Iterator[bytes]:
    yield pieces(0, "", 'id,text\r\n1,"a ""b""\nc"\r\n2,d,e\r\n')
    yield pieces(3, "b", 'sep=;\na; b\n1; "x;y"\n')
    yield pieces(4, "text", b"text\tn\ncaf\xe9\t1\n")
    lines = '{"a": {"text": "one"}, "input_ids": [1, 2], "attention_mask": [1, 0], "n": NaN}\n' * 2
    yield pieces(1, "a.text", lines)
    yield pieces(1, "input_ids", lines)
    yield pieces(2, "", '\ufeff{"text": "\\ud83d"}\r{"text": null}\r'.encode("utf-16le"))
    yield pieces(5, "", '{"text": "\U0001f600"}\n'.encode("utf-16le"))
