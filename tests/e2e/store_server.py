"""MinIO or SeaweedFS on loopback, with one bucket and a small S3 client.

    with store_server.Server("minio") as server:
        server.put("a/b", b"bytes")
        assert server.keys("a/") == ["a/b"]
"""

import hashlib
import hmac
import http.client
import json
import secrets
import shutil
import tempfile
import time
import unittest
from pathlib import Path
from urllib.parse import quote
from xml.etree import ElementTree

import harness

PROGRAMS = {
    "minio": Path(harness.ROOT, ".deps/stores/bin/minio"),
    "seaweedfs": Path(harness.ROOT, ".deps/stores/bin/weed"),
}
BUCKET = "runs"
REGION = "us-east-1"
ACCESS_KEY = "testkey"
SECRET_KEY = "secret" + secrets.token_hex(12)


def send(port, method, target, body=None, headers=None):
    """Returns the status, headers and body of one request to 127.0.0.1."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=harness.PATIENCE)
    try:
        connection.request(method, target, body, headers or {})
        answer = connection.getresponse()
        return answer.status, answer.getheaders(), answer.read()
    finally:
        connection.close()


def presign(method, host, path, query):
    """Returns the path and query of a request, signed with AWS Signature Version 4."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = f"{now[:8]}/{REGION}/s3/aws4_request"
    query = query | {
        "X-Amz-Algorithm": "AWS4-HMAC-SHA256",
        "X-Amz-Credential": f"{ACCESS_KEY}/{scope}",
        "X-Amz-Date": now,
        "X-Amz-Expires": "3600",
        "X-Amz-SignedHeaders": "host",
    }
    path = quote(path)
    text = "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted(query.items()))
    request = f"{method}\n{path}\n{text}\nhost:{host}\n\nhost\nUNSIGNED-PAYLOAD"
    signed = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"
    key = f"AWS4{SECRET_KEY}".encode()
    for part in (*scope.split("/"), signed):
        key = hmac.digest(key, part.encode(), "sha256")
    return f"{path}?{text}&X-Amz-Signature={key.hex()}"


class Server:
    """Skips the test if the program is not installed."""

    def __init__(self, kind):
        if not PROGRAMS[kind].exists():
            if any(map(shutil.which, ("micromamba", "mamba", "conda"))):
                raise unittest.SkipTest(f"no {kind}: run tests/setup")  # CI refuses this skip.
            raise unittest.SkipTest(f"no {kind}, and no micromamba, mamba or conda to install it")
        self.kind = kind
        self._sockets = []
        self.port = harness.free_port()
        self.endpoint = f"http://127.0.0.1:{self.port}"

    def __enter__(self):
        self.dir = Path(tempfile.mkdtemp(prefix="diloco-store-"))
        (self.dir / "data").mkdir()
        arguments, settings = self.minio_command() if self.kind == "minio" else self._seaweedfs()
        settings |= {"HOME": self.dir, "AWS_EC2_METADATA_DISABLED": "true"}
        # An empty environment keeps the user's proxies and cloud settings from the server.
        command = ["env", "-i", "-C", self.dir, *(f"{k}={v}" for k, v in settings.items())]
        self.process = harness.Process(
            [*command, PROGRAMS[self.kind], "server", *arguments], self.dir / "log"
        )
        try:
            self._make_bucket()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.process.kill()
        for path in self._sockets:
            path.unlink(missing_ok=True)
        shutil.rmtree(self.dir, ignore_errors=True)

    def minio_command(self):
        return ["data", "--quiet", "--address", f"127.0.0.1:{self.port}"], {
            "MINIO_ROOT_USER": ACCESS_KEY,
            "MINIO_ROOT_PASSWORD": SECRET_KEY,
            "MINIO_SITE_REGION": REGION,
            "MINIO_UPDATE": "off",
            "MINIO_BROWSER": "off",
            "MINIO_CALLHOME_ENABLE": "off",
        }

    def _seaweedfs(self):
        identity = {
            "name": "test",
            "credentials": [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}],
            "actions": ["Admin", "Read", "Write", "List"],
        }
        (self.dir / "s3.json").write_text(json.dumps({"identities": [identity]}))
        flags = {
            "dir": "data",
            "ip": "127.0.0.1",
            "ip.bind": "127.0.0.1",
            "master.telemetry": "false",
            "master.volumeSizeLimitMB": 1024,
            "volume.max": 100,
            "volume.preStopSeconds": 0,
            "filer": "true",
            "filer.localSocket": self.dir / "filer.sock",
            "s3": "true",
            "s3.config": "s3.json",
            "s3.port": self.port,
            "s3.port.iceberg": 0,
            "s3.localSocket": self.dir / "s3.sock",
        }
        for part in ("master", "volume", "filer", "s3"):
            flags.setdefault(f"{part}.port", harness.free_port())
            port = flags[f"{part}.port.grpc"] = harness.free_port()
            self._sockets.append(Path(f"/tmp/seaweedfs-{part}-grpc-{port}.sock"))  # Not settable.
        return [f"-{name}={value}" for name, value in flags.items()], {}

    def _make_bucket(self):
        end = time.monotonic() + harness.PATIENCE
        while self.process.code() is None and time.monotonic() < end:
            try:
                made = self.request("PUT", "", b"")[0] in (200, 409)
                if made and self.request("PUT", "ready", b"x")[0] == 200:
                    return
            except (OSError, http.client.HTTPException):
                pass
            time.sleep(0.1)
        raise AssertionError(f"{self.kind} did not start:\n{harness.tail(self.process.log_path)}")

    def request(self, method, key, body=None, query=None):
        """Returns the status and the body. An empty key means the bucket."""
        path = f"/{BUCKET}/{key}" if key else f"/{BUCKET}"
        target = presign(method, f"127.0.0.1:{self.port}", path, query or {})
        status, _, answer = send(self.port, method, target, body)
        return status, answer

    def _must(self, *request):
        status, answer = self.request(*request)
        if status not in (200, 204):
            raise AssertionError(f"{request[:2]}: HTTP {status}: {answer[:500]}")
        return answer

    def get(self, key):
        return self._must("GET", key)

    def put(self, key, body):
        self._must("PUT", key, body)

    def delete(self, key):
        self._must("DELETE", key)

    def keys(self, prefix):
        found, query = [], {"list-type": "2", "prefix": prefix}
        while True:
            page = ElementTree.fromstring(self._must("GET", "", None, query))
            found += [key.text for key in page.iterfind("{*}Contents/{*}Key")]
            if page.findtext("{*}IsTruncated") != "true":
                return sorted(found)
            query["continuation-token"] = page.findtext("{*}NextContinuationToken")
