"""Plants a marker in the columns that a run does not train on, and looks for it."""

import contextlib
import gzip
import io
import json
import socket
import socketserver
import threading
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import pyarrow as pa
from pyarrow import ipc, parquet

from store_proxies import Background, copy, hang_up
from text_run import TextRun, documents

MARKER = "private.example"
FORMATS = ("jsonl", "jsonl.gz", "csv", "parquet", "arrow")
ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"


def marked_file(name: str, texts: list[str]) -> bytes:
    rows = [{"email": f"{i}@{MARKER}", "text": text} for i, text in enumerate(texts)]
    if name == "csv":
        return "\n".join(["email,text", *(",".join(row.values()) for row in rows)]).encode()
    if name.startswith("jsonl"):
        lines = "".join(json.dumps(row) + "\n" for row in rows).encode()
        return gzip.compress(lines, 0) if name.endswith("gz") else lines
    table, out = pa.Table.from_pylist(rows), io.BytesIO()
    if name == "parquet":
        parquet.write_table(table, out, compression="none")
    else:
        with ipc.new_stream(out, table.schema) as writer:
            writer.write_table(table)
    return out.getvalue()


def write_marked_texts(run: TextRun) -> None:
    """Gives the run a text of each format, in which the marker is not compressed."""
    for name in FORMATS:
        run.write(f"corpus/a.{name}", marked_file(name, documents(f"in-{name}", 80)))
    entries = (f"{{name: t{i}, path: corpus/a.{name}}}" for i, name in enumerate(FORMATS))
    run.settings["data"]["text"] = f"[{', '.join(entries)}]"


def has_marker(data: bytes) -> bool:
    """Finds the marker as text, and as the ids of the byte tokenizer."""
    return any(MARKER.encode(width) in data for width in ("ascii", "utf-16-le", "utf-32-le"))


def marked_files(directory: str) -> list[Path]:
    files = [path for path in Path(directory).rglob("*") if path.is_file()]
    assert files, directory
    return [path for path in files if has_marker(path.read_bytes())]


class Recorded(socketserver.BaseRequestHandler):
    server: "Recorder"

    def handle(self) -> None:
        received = bytearray()
        self.server.connections.append(received)
        address = ("127.0.0.1", self.server.target)
        with contextlib.suppress(OSError), socket.create_connection(address) as far:
            threading.Thread(target=copy, args=(self.request, far), daemon=True).start()
            while data := far.recv(1 << 16):
                received += data
                self.request.sendall(data)
        hang_up(self.request)


class Recorder(Background):
    """Relays connections to a coordinator without TLS, and keeps what the sites receive."""

    def __init__(self, target: int) -> None:
        self.target = target
        self.connections: list[bytearray] = []
        super().__init__(Recorded)

    def replies(self) -> Iterator[bytes]:
        """Yields the payload of each HTTP/2 stream."""
        for data in map(bytes, self.connections):
            streams: dict[bytes, bytes] = defaultdict(bytes)
            at = 0
            while at + 9 <= len(data):
                end = at + 9 + int.from_bytes(data[at : at + 3], "big")
                if data[at + 3] == 0:  # The frame's type is DATA.
                    streams[data[at + 5 : at + 9]] += data[at + 9 : end]
                at = end
            yield from streams.values()

    def received(self) -> bytes:
        """Returns all bytes, and then the content of the replies that are compressed."""
        parts = [bytes(data) for data in self.connections]
        for reply in self.replies():
            if (start := reply.find(ZSTD_MAGIC)) >= 0:
                with contextlib.suppress(OSError):
                    parts.append(pa.input_stream(pa.py_buffer(reply[start:]), "zstd").read())
        return b"".join(parts)
