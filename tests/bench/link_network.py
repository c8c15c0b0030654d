"""The network of link_bench.py: rate-limited sites and a coordinator around one router.

Run as a program on the router, this file delays and drops packets, as not every kernel has netem.
Unlike the wirefilter of namespaces.py, it is one process for all hosts, and it passes several
TCP segments in one system call.
"""

import collections
import contextlib
import ctypes
import fcntl
import json
import os
import random
import select
import socket
import struct
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "e2e"))
import namespaces

# TCP hands over this many segments as one packet, which saves most of the network's CPU time.
# The token buckets still charge for the headers of each segment.
SEGMENTS = 8
BURST = "32k"
RELAY = "delay"

CLONE_NEWNET = 0x40000000
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x1, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x2


class Links(namespaces.Network):
    """Any two hosts are `round_trip_ms` apart. The coordinator's link starts without a limit."""

    def __init__(self, sites, megabits, round_trip_ms, queue_ms, loss_percent, congestion):
        self._count = sites
        self._megabits = megabits
        self.round_trip_ms = round_trip_ms
        self._queue_ms = queue_ms
        self._loss = loss_percent / 100
        self._congestion = congestion

    def __enter__(self):
        super().__enter__()
        with contextlib.ExitStack() as stack:
            stack.push(self)
            # Connection tracking would see each delayed packet twice.
            self.router.sh("nft flush ruleset")
            self.coordinator = self._add("leader")
            self.sites = [self._add(f"site{number}") for number in range(self._count)]
            for site in self.sites:
                self.limit(site, self._megabits)
            if self.round_trip_ms or self._loss:
                self._start_relay()
            stack.pop_all()
        return self

    def _add(self, name):
        host = self.add_host(name)
        # A loss must hit one segment. A route's lock keeps sockets from choosing BBR.
        segments = 1 if self._loss else SEGMENTS
        lock = "" if self._congestion == "bbr" else "lock"
        host.sh(
            f"ip route replace default via {host.gateway} congctl {lock} {self._congestion};"
            f"ethtool -K eth0 tso on gso on; ip link set eth0 gso_max_segs {segments};"
            f"echo {segments} > /proc/sys/net/ipv4/tcp_min_tso_segs"
        )
        return host

    def _start_relay(self):
        seconds = self.round_trip_ms / 2000
        command = self.router.command(sys.executable, __file__, seconds, self._loss)
        relay = self.start(RELAY, command)
        namespaces.until(lambda: relay.log(), "the relay has its device")
        self.router.sh(
            f"ip link set {RELAY} up txqueuelen 20000; ip route add default dev {RELAY} table 100;"
            f"cd /proc/sys/net/ipv4/conf; echo 0 > all/rp_filter; echo 0 > {RELAY}/rp_filter"
        )
        for host in (self.coordinator, *self.sites):
            self.router.sh(f"ip rule add iif {host.port} lookup 100")

    def limit(self, host, megabits):
        for up in (True, False):
            self.narrow(host, up, int(megabits * 1e6), self._queue_ms / 1000, BURST)

    def counters(self):
        """The mean site's bytes up and down, with all headers, and all queues' dropped packets."""
        queues = json.loads(self.router.run("tc", "-s", "-j", "qdisc").stdout)
        buckets = {queue["dev"]: queue for queue in queues if queue["kind"] == "tbf"}
        up = sum(buckets[f"from-{site.name}"]["bytes"] for site in self.sites)
        down = sum(buckets[site.port]["bytes"] for site in self.sites)
        drops = sum(bucket["drops"] for bucket in buckets.values())
        return up / self._count, down / self._count, drops


def local_page(host, port, path):
    """Reads a page from the loopback interface of `host`, so the request avoids its link."""

    def enter(namespace):
        if ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET):
            raise OSError(f"cannot enter {namespace.name}")

    with open("/proc/thread-self/ns/net") as home, open(f"/proc/{host.holder.pid}/ns/net") as away:
        try:
            enter(away)
            connection = socket.socket()
        finally:
            enter(home)
    with connection:
        connection.settimeout(30)
        connection.connect(("127.0.0.1", port))
        connection.sendall(f"GET {path} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n".encode())
        return b"".join(iter(lambda: connection.recv(1 << 16), b"")).decode()


def relay_packets(seconds, loss):
    """Returns each packet of a new TUN device to the kernel after `seconds`, or loses it."""
    tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    flags = IFF_TUN | IFF_NO_PI | IFF_VNET_HDR
    fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", RELAY.encode(), flags))
    fcntl.ioctl(tun, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
    # A wire does not wait for a core.
    with contextlib.suppress(PermissionError):
        os.nice(-20)
    print("ready", flush=True)
    draw = random.Random(1).random
    held = collections.deque()
    while True:
        if held:
            time.sleep(0.001)
        else:
            select.select([tun], [], [])
        now = time.monotonic()
        with contextlib.suppress(BlockingIOError):
            while True:
                packet = os.read(tun, 1 << 16)
                if draw() >= loss:
                    held.append((now + seconds, packet))
        while held and held[0][0] <= now:
            os.write(tun, held.popleft()[1])


if __name__ == "__main__":
    relay_packets(*map(float, sys.argv[1:]))
