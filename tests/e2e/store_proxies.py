"""What the store tests put between programs. Every proxy connects only to 127.0.0.1."""

import contextlib
import dataclasses
import http.server
import itertools
import re
import socket
import socketserver
import threading

import harness
import store_server

# What a rule of Front may return besides None and a status.
DROP = "close the connection without passing the request on"
LOSE_REPLY = "pass the request on, and close the connection without the reply"


class Background(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 256

    def __init__(self, handler):
        super().__init__(("127.0.0.1", 0), handler)
        self.port = self.server_address[1]
        self.address = f"127.0.0.1:{self.port}"
        threading.Thread(target=self.serve_forever, args=(0.1,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


@dataclasses.dataclass
class Request:
    method: str
    target: str
    headers: dict  # The names are in lower case.
    body: bytes

    def matches(self, pattern):
        """Searches a line such as `PUT /bucket/key`."""
        return re.search(pattern, f"{self.method} {self.target.partition('?')[0]}")

    def send(self, port):
        return store_server.send(port, self.method, self.target, self.body or None, self.headers)


class Forward(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        with contextlib.suppress(OSError):
            super().handle()

    def log_message(self, *_):
        pass

    def forward(self):
        headers = {name.lower(): value for name, value in self.headers.items()}
        headers.pop("expect", None)
        length = int(headers.get("content-length", 0))
        request = Request(self.command, self.path, headers, self.rfile.read(length))
        verdict = self.server.rule(request) if len(request.body) == length else DROP
        if isinstance(verdict, int):
            answer = verdict, [], b"" if verdict == 200 else b"<Error><Code>SlowDown</Code></Error>"
        elif verdict != DROP:
            answer = request.send(self.server.store_port)
        if verdict in (DROP, LOSE_REPLY):
            self.close_connection = True
        else:
            self.reply(*answer)

    do_GET = do_HEAD = do_PUT = do_DELETE = do_POST = forward

    def reply(self, status, headers, body):
        headers = {name.lower(): value for name, value in headers}
        for name in ("connection", "transfer-encoding"):
            headers.pop(name, None)
        if self.command == "HEAD":
            body = b""
        else:
            headers["content-length"] = len(body)
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


class Front(Background):
    """Stands in front of a store. It keeps the Host header, so signatures stay valid.

    `rule` sees each Request, and may change or delay it. It returns None to pass the request on,
    a status to answer with, DROP or LOSE_REPLY.
    """

    def __init__(self, store_port):
        self.store_port = store_port
        self.rule = lambda request: None
        super().__init__(Forward)

    def hold(self, pattern):
        self.rule = Hold(pattern)
        return self.rule


class Hold:
    """A rule that delays the matching requests, so that a run cannot pass a chosen point."""

    def __init__(self, pattern):
        self.requests = []
        self._pattern = pattern
        self._released = threading.Event()
        self._verdict = None

    def __call__(self, request):
        if self._released.is_set() or not request.matches(self._pattern):
            return None
        self.requests.append(request)
        self._released.wait(harness.PATIENCE)
        return self._verdict

    def release(self, verdict=None):
        """`verdict` applies to the requests that wait; later ones pass."""
        self._verdict = verdict
        self._released.set()


def copy(source, sink):
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            sink.sendall(data)
    hang_up(source, sink)


def hang_up(*ends):
    for end in ends:
        with contextlib.suppress(OSError):
            end.shutdown(socket.SHUT_RDWR)


def relay(near, port, greeting=b""):
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as far:
        for end in (near, far):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        near.sendall(greeting)
        back = threading.Thread(target=copy, args=(far, near), daemon=True)
        back.start()
        copy(near, far)
        back.join()


class Balanced(socketserver.BaseRequestHandler):
    def handle(self):
        for port, metrics in self.server.backends:
            with contextlib.suppress(OSError):
                if harness.get(f"http://{metrics}/leaderz")[0] == 200:
                    relay(self.request, port)
                    return


class Balancer(Background):
    """Gives each new connection to a coordinator whose /leaderz passes. Like a Kubernetes Service,
    it never touches an open connection."""

    def __init__(self):
        self.backends = []
        super().__init__(Balanced)

    def add(self, run):
        """Adds the coordinator that the run's settings describe now."""
        self.backends.append((run.port, run.settings["listen"]["metrics"]))


class Tunnel(socketserver.StreamRequestHandler):
    def handle(self):
        head = b"".join(itertools.takewhile(bytes.strip, self.rfile)).decode()
        asked = re.match(r"CONNECT 127\.0\.0\.1:(\d+) ", head)
        if not asked or int(asked[1]) not in self.server.routes:
            self.wfile.write(b"HTTP/1.1 403 Forbidden\r\n\r\n")
            return
        self.server.used.add(int(asked[1]))
        relay(self.request, self.server.routes[int(asked[1])], b"HTTP/1.1 200 OK\r\n\r\n")


class ConnectProxy(Background):
    """For DILOCO_PROXY. `routes` maps each port that a client may ask for to the one it gets."""

    def __init__(self, routes):
        self.routes = routes
        self.used = set()
        super().__init__(Tunnel)
