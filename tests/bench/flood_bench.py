#!/usr/bin/env python3
"""Measures what strangers cost a run with TLS.

One worker trains against a coordinator that this script starts on loopback. The script
opens 1,000 idle connections, of which the coordinator closes those beyond its limit. For
30 s, it then sends 50 bad tokens a second, each on a new connection. The baseline is the
10 s before and after. Exits with 1 if rounds slow down by 10% or the coordinator's peak
memory grows by 100 MB.
"""

import contextlib
import os
import resource
import socket
import ssl
import struct
import sys
import time

from sync_bench import harness, metric, proc

CLOSED = (ConnectionResetError, BrokenPipeError, ssl.SSLEOFError)


def frame(kind, flags, stream, body=b""):
    return struct.pack(">IBI", len(body) << 8 | kind, flags, stream) + body


def connect(context, port):
    plain = socket.create_connection(("127.0.0.1", port), timeout=30)
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    tls = context.wrap_socket(plain, server_hostname="127.0.0.1")
    tls.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0) + frame(4, 1, 0))
    return tls


def send_bad_token(context, port):
    headers = {
        b":method": b"POST",
        b":scheme": b"https",
        b":path": b"/diloco.v1.Access/Enrol",
        b":authority": b"127.0.0.1",
        b"content-type": b"application/grpc",
        b"te": b"trailers",
        b"user-agent": b"diloco-protocol/3",
    }
    block = b"".join(bytes([0, len(k), *k, len(v), *v]) for k, v in headers.items())
    message = struct.pack(">BIBB", 0, 26, 10, 24) + os.urandom(24)
    with contextlib.suppress(*CLOSED), connect(context, port) as tls:
        tls.sendall(frame(1, 4, 1, block) + frame(0, 1, 1, message))
        while (reply := tls.recv(4096)) and b"grpc-status" not in reply:
            pass


def rounds_a_second(page, seconds, each_tick=lambda: None):
    name = "diloco_coordinator_fold_seconds_count"
    before, begin = metric(page, name), time.monotonic()
    for tick in range(1, 50 * seconds + 1):
        each_tick()
        time.sleep(max(0, begin + tick / 50 - time.monotonic()))
    return (metric(page, name) - before) / (time.monotonic() - begin)


def main():
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    page = harness.free_port()
    change = {
        "model": {"layers": 4, "hidden": 128, "ffn": 384},
        "security": {"tls": "auto"},
        "listen": {"metrics": f"127.0.0.1:{page}"},
    }
    with harness.Cluster(workers=1, rounds=100_000, change=change) as cluster:
        os.environ["DILOCO_CREDENTIALS"] = cluster.path("state", "operator")
        cluster.start_coordinator()
        token = {"DILOCO_JOIN_TOKEN": cluster.ctl("invite", "worker-0").stdout}
        cluster.start_worker(0, token, change={"checkpoint": {"every": "1h", "with_update": False}})
        cluster.wait_version(3)
        context = ssl.create_default_context(cafile=cluster.path("state", "operator", "ca.crt"))
        context.set_alpn_protocols(["h2"])
        calm = rounds_a_second(page, 10)
        memory = proc(cluster.coordinator, "status", "VmRSS")
        with contextlib.ExitStack() as idle:
            for _ in range(1000):
                with contextlib.suppress(*CLOSED):
                    idle.enter_context(connect(context, cluster.port))
            flooded = rounds_a_second(page, 30, lambda: send_bad_token(context, cluster.port))
            grown = (proc(cluster.coordinator, "status", "VmHWM") - memory) * 1024 / 1e6
            held = len(os.listdir(f"/proc/{cluster.coordinator.pid}/fd"))
        ratio = (calm + rounds_a_second(page, 10)) / 2 / flooded
        refused = metric(page, "diloco_coordinator_access_refused_total")
    print(f"{refused:.0f} tokens refused, {held} open files")
    print(f"rounds take {ratio:.2f}x, the coordinator {grown:.0f} MB more")
    return int(ratio >= 1.1 or grown >= 100)


if __name__ == "__main__":
    sys.exit(main())
