"""A hub on localhost that redirects like the real one, with a second server as its CDN."""

import hashlib
import json
import os
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from unittest import mock
from urllib.parse import parse_qs, unquote

NAME = "acme/tiny"
LARGE = (".safetensors", ".parquet", ".gz", ".arrow")  # These come from the CDN.


class Seen(NamedTuple):
    method: str
    path: str
    token: str | None
    range: str | None


class Hub:
    def __init__(self):
        self.commits = {}
        self.refs = {}
        self.requests = []
        self.connections = 0
        self.token = None  # If set, the model is gated.
        self.cut_at = None  # The CDN sends nothing beyond this offset.
        self.on_download = lambda: None  # Called before the CDN sends a file.
        self.corrupt = False
        self.page = 2  # The entries on one page of a listing.
        self.ranges = True
        self.huge = False  # Weights claim 60 GB, and come only in bounded ranges, by thirds.
        self.down = False  # For an hour.
        self.faults = []  # (start of "METHOD PATH", code, headers); each strikes once.
        self._servers = [ThreadingHTTPServer(("127.0.0.1", 0), Handler) for _ in range(2)]
        self.url, self.cdn = (f"http://127.0.0.1:{s.server_port}" for s in self._servers)
        for server in self._servers:
            server.hub = self
            threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()

    def close(self):
        for server in self._servers:
            server.shutdown()
            server.server_close()

    def publish(self, files, ref="main"):
        commit = f"{len(self.commits) + 1:040x}"
        self.commits[commit] = files
        self.refs[ref] = self.refs[commit] = commit
        return commit

    def weight_requests(self):
        return [r for r in self.requests if r.method == "GET" and r.path.startswith("/cdn/")]


def serve(test, home):
    """Starts a hub, to which all programs of the test turn."""
    hub = Hub()
    test.addCleanup(hub.close)
    foreign = ("HF_", "HUGGING", "TRANSFORMERS_")
    env = {key: value for key, value in os.environ.items() if not key.startswith(foreign)}
    env.update(HF_ENDPOINT=hub.url, HF_HOME=str(home), HF_HUB_DISABLE_TELEMETRY="1", no_proxy="*")
    test.enterContext(mock.patch.dict(os.environ, env, clear=True))
    return hub


def git_id(data):
    return hashlib.sha1(b"blob %d\0" % len(data) + data).hexdigest()


def describe(name, data):
    entry = {"type": "file", "path": name, "size": len(data), "oid": git_id(data)}
    large = {"oid": git_id(b"a pointer"), "lfs": {"oid": hashlib.sha256(data).hexdigest()}}
    return entry | large if name.endswith(LARGE) else entry


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        self.server.hub.connections += 1
        with suppress(ConnectionError):
            super().handle()

    def log_message(self, *_):
        pass

    def reply(self, code, body=b"<p>A page for browsers", sent=None, **headers):
        self.send_response(code)
        for name, value in (headers | {"Content_Length": len(body)}).items():
            self.send_header(name.replace("_", "-"), str(value))
        self.end_headers()
        if self.command == "GET":
            self.close_connection |= sent is not None
            self.wfile.write(body[:sent])

    def do_HEAD(self):
        self.do_GET()

    def do_GET(self):
        hub, token = self.server.hub, self.headers["Authorization"]
        hub.requests.append(Seen(self.command, self.path, token, self.headers["Range"]))
        fault = next(
            (f for f in hub.faults if f"{self.command} {self.path}".startswith(f[0])), None
        )
        if hub.down:
            self.reply(503, Retry_After=3600)
        elif fault:
            hub.faults.remove(fault)
            self.reply(fault[1], **fault[2])
        elif self.path.startswith("/cdn/"):
            self.weights(hub, *self.path.split("/", 3)[2:])
        elif f"/{NAME}/" not in self.path:
            self.reply(401)
        elif self.path.startswith(f"/api/datasets/{NAME}/tree/"):
            self.tree(hub)
        elif self.path.startswith("/api/"):
            self.listing(hub, hub.refs.get(unquote(self.path.rpartition("/")[2])))
        elif hub.token and token != f"Bearer {hub.token}":
            self.reply(403 if token else 401, X_Error_Code="GatedRepo")
        else:
            self.resolve(hub, *self.path.partition("/resolve/")[2].split("/", 1))

    def listing(self, hub, commit):
        if commit is None:
            self.reply(404, X_Error_Code="RevisionNotFound")
            return
        siblings = [{"rfilename": name} for name in hub.commits[commit]]
        # The hub omits the files of a large dataset.
        files = {} if self.path.startswith("/api/datasets/") else {"siblings": siblings}
        self.reply(200, json.dumps({"sha": commit, **files}).encode())

    def tree(self, hub):
        """Lists recursively."""
        path, _, query = self.path.partition("?")
        commit, _, directory = unquote(path.partition("/tree/")[2]).partition("/")
        names = [n for n in hub.commits[commit] if not directory or n.startswith(directory + "/")]
        if not names:
            self.reply(404, X_Error_Code="EntryNotFound")
            return
        entries = [{"type": "directory", "path": n.split("/")[0]} for n in names[:1] if "/" in n]
        entries += [describe(n, hub.commits[commit][n]) for n in names]
        start = int(parse_qs(query).get("cursor", [0])[0])
        following = f'<{hub.url}{path}?recursive=true&cursor={start + hub.page}>; rel="next"'
        link = {"Link": following} if start + hub.page < len(entries) else {}
        self.reply(200, json.dumps(entries[start : start + hub.page]).encode(), **link)

    def resolve(self, hub, commit, name):
        if commit not in hub.refs:
            self.reply(404, X_Error_Code="RevisionNotFound")
            return
        commit = hub.refs[commit]
        data = hub.commits[commit].get(unquote(name))
        if data is None:
            self.reply(404, X_Error_Code="EntryNotFound", X_Repo_Commit=commit)
        elif name.endswith(LARGE):
            etag = f'"{hashlib.sha256(data).hexdigest()}"'
            target = f"{hub.cdn}/cdn/{commit}/{name}"
            size = 60 * 10**9 if hub.huge else len(data)
            self.reply(302, Location=target, X_Linked_Etag=etag, X_Linked_Size=size)
        elif self.path.startswith("/cached/"):
            self.reply(200, data, ETag=f'W/"{git_id(data)}"', X_Repo_Commit=commit)
        else:
            self.reply(307, Location="/cached" + self.path)

    def weights(self, hub, commit, name):
        data = hub.commits[commit][unquote(name)]
        if self.command == "GET":
            hub.on_download()
        if hub.corrupt:
            data = data[::-1]
        first, last = self.headers.get("Range", "bytes=0-")[6:].split("-")
        start = int(first) if hub.ranges else 0
        if hub.huge:
            bounded = last and int(last) - start < 50 * 10**9
            self.reply(206 if bounded else 400, data[start : start + len(data) // 3])
            return
        sent = None if hub.cut_at is None else hub.cut_at - start
        end = min(int(last) + 1, len(data)) if last and hub.ranges else len(data)
        partial = end - start < len(data)
        part = {"Content_Range": f"bytes {start}-{end - 1}/{len(data)}"} if partial else {}
        self.reply(206 if partial else 200, data[start:end], sent, ETag='"of-the-cdn"', **part)
