"""A private IP network for tests: hosts in network namespaces, joined by one router.

    with Network() as network:
        far = network.add_host("far", round_trip_ms=300)
        network.name("run.test", far.ip6, far.ip)
        with network.rules(f"iifname {far.port} drop"):
            far.run("getent", "hosts", "run.test")

No namespace has a route to the machine's own network. Each lives as long as one process, which
ends with the test. A test is skipped where the namespaces cannot be made.
"""

import contextlib
import os
import shutil
import signal
import tempfile
import time
import unittest
from pathlib import Path

import harness

NAME_SERVER = "10.77.0.1"
# The router forwards these to an interface that leads nowhere.
DEAD_IPS = ("10.77.255.2", "10.77.255.3")
DEAD_IP6 = "2001:db8:255::2"


def until(condition, what):
    end = time.monotonic() + harness.PATIENCE
    while not condition():
        if time.monotonic() > end:
            raise AssertionError(f"the test network never reached this state: {what}")
        time.sleep(0.02)


class Host:
    """A machine with its own network stack, host name and resolver files."""

    def __init__(self, network, name, number):
        self.network = network
        self.name = name
        self.port = f"to-{name}"  # The router's interface to this host.
        self.ip, self.gateway = f"10.77.{number}.2", f"10.77.{number}.1"
        self.ip6, self.gateway6 = f"2001:db8:{number}::2", f"2001:db8:{number}::1"
        self.etc = network.dir / name
        self.etc.mkdir()
        (self.etc / "hosts").write_text("127.0.0.1 localhost\n")
        (self.etc / "nsswitch.conf").write_text("hosts: files dns\n")
        self.use_name_servers(NAME_SERVER)
        steps = [f"mount --bind {path} /etc/{path.name}" for path in self.etc.iterdir()]
        steps += [f"hostname {name}", "ip link set lo up", "echo ready", "exec sleep infinity"]
        self.holder = network.start(name, ["unshare", "-nmu", "sh", "-c", " && ".join(steps)])
        until(lambda: self.holder.log().endswith("ready\n") or self.holder.code(), f"{name} exists")
        if self.holder.code():
            raise AssertionError(self.holder.log())

    def command(self, *words):
        """The command line that runs `words` on this host."""
        return ["nsenter", "-t", str(self.holder.pid), "-n", "-m", "-u", *map(str, words)]

    def run(self, *words, env=None):
        return harness.run(self.command(*words), env={**os.environ, **(env or {})})

    def sh(self, script):
        done = self.run("sh", "-ec", script)
        if done.returncode:
            raise AssertionError(f"on {self.name}: {script}: {done.stderr}")

    def use_name_servers(self, *addresses):
        (self.etc / "resolv.conf").write_text("".join(f"nameserver {ip}\n" for ip in addresses))

    def add_routes(self):
        """Uses CUBIC, as most machines do, whatever this kernel's default is."""
        self.sh(
            f"ip route replace default via {self.gateway} congctl lock cubic;"
            f"ip route replace default via {self.gateway6} congctl lock cubic"
        )

    def change_address(self):
        old = self.ip
        subnet, _, last = old.rpartition(".")
        self.ip = f"{subnet}.{int(last) + 1}"
        self.sh(f"ip addr del {old}/24 dev eth0; ip addr add {self.ip}/24 dev eth0")
        self.add_routes()


class Network:
    def __enter__(self):
        if os.geteuid() or harness.run(["unshare", "-nmu", "true"]).returncode:
            raise unittest.SkipTest("the test network needs root and network namespaces")
        if not os.access("/dev/net/tun", os.W_OK):
            raise unittest.SkipTest("the test network needs /dev/net/tun")
        self.dir = Path(tempfile.mkdtemp(prefix="diloco-net-"))
        self._processes = []
        self._hosts = []
        self._names = {}
        self._rules = []
        try:
            self._start_router()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for process in reversed(self._processes):
            process.kill()
        shutil.rmtree(self.dir, ignore_errors=True)

    def start(self, name, command):
        self._processes.append(harness.Process(command, self.dir / f"{name}.log"))
        return self._processes[-1]

    def _start_router(self):
        self.router = Host(self, "router", 0)
        self.router.sh(
            f"ip addr add {NAME_SERVER}/32 dev lo;"
            "ip tuntap add name nowhere mode tap; ip link set nowhere up;"
            "ip route add 10.77.255.0/24 dev nowhere; ip route add 2001:db8:255::/64 dev nowhere;"
            "nft 'add table inet test; add chain inet test forward"
            " { type filter hook forward priority 0; }';"
            "cd /proc/sys/net; echo 1 > ipv4/ip_forward; echo 1 > ipv6/conf/all/forwarding"
        )
        self._apply_rules()
        # This router acts as a NAT does: it drops the packets of a flow that it has forgotten.
        self.router.sh("echo 0 > /proc/sys/net/netfilter/nf_conntrack_tcp_loose")
        (self.dir / "zone").touch()
        flags = (
            "--keep-in-foreground --user=root --group=root --conf-file=/dev/null --pid-file="
            " --no-resolv --no-hosts --local=/#/ --no-round-robin --log-facility=-"
        )
        self._dns = self.start(
            "dnsmasq",
            self.router.command("dnsmasq", *flags.split(), f"--addn-hosts={self.dir}/zone"),
        )
        until(lambda: "/zone" in self._dns.log() or self._dns.code(), "dnsmasq serves")

    def add_host(self, name, round_trip_ms=0):
        host = Host(self, name, len(self._hosts) + 1)
        self._hosts.append(host)
        if round_trip_ms:
            self._lay_slow_wire(host, round_trip_ms)
        else:
            self.router.sh(
                f"ip link add name {host.port} type veth peer name eth0 netns {host.holder.pid}"
            )
        self.router.sh(
            f"ip addr add {host.gateway}/24 dev {host.port};"
            f"ip addr add {host.gateway6}/64 dev {host.port} nodad; ip link set {host.port} up"
        )
        # Without offloading, the router sees packets of their real size.
        host.sh(
            f"ip addr add {host.ip}/24 dev eth0; ip addr add {host.ip6}/64 dev eth0 nodad;"
            "ip link set eth0 up; ethtool -K eth0 tso off gso off"
        )
        host.add_routes()
        self.name(name, host.ip)
        return host

    def _lay_slow_wire(self, host, round_trip_ms):
        """Joins two taps by wirefilter, and moves one of them into the host."""
        hub, far = self.dir / f"hub-{host.name}", f"far-{host.name}"
        self.router.sh(f"for tap in {host.port} {far}; do ip tuntap add name $tap mode tap; done")
        # Both programs end when their standard input does, so each gets a pipe that stays open.
        for name, program, tap in (
            ("hub", f"vde_switch --hub --tap {host.port} --sock {hub}", host.port),
            ("wire", f"wirefilter -v {hub}:tap://{far} -d {round_trip_ms / 2}", far),
        ):
            pipe = self.dir / f"{name}-{host.name}.in"
            os.mkfifo(pipe)
            command = self.router.command("sh", "-c", f"exec {program} <> {pipe}")
            process = self.start(f"{name}-{host.name}", command)
            until(lambda p=process, t=tap: p.code() or self._holds(p, t), f"{name} has its tap")
            until((hub / "ctl").exists, "the hub listens")
        self.router.sh(f"ip link set {far} netns {host.holder.pid} name eth0")

    @staticmethod
    def _holds(process, tap):
        with contextlib.suppress(FileNotFoundError):
            files = Path(f"/proc/{process.pid}/fdinfo").iterdir()
            return any(f"iff:\t{tap}\n" in path.read_text() for path in files)
        return False

    def name(self, name, *addresses):
        """From now on, the name server answers with these addresses, in this order."""
        self._names[name] = addresses
        lines = (f"{ip} {name}\n" for name, ips in self._names.items() for ip in ips)
        (self.dir / "zone").write_text("".join(lines))
        loads = self._dns.log().count("/zone")
        self._dns.signal(signal.SIGHUP)
        until(lambda: self._dns.log().count("/zone") > loads, "dnsmasq has read its names")

    def _apply_rules(self):
        rules = ["oifname nowhere drop", "ct state invalid drop", *self._rules]
        added = "".join(f"; add rule inet test forward {rule}" for rule in rules)
        self.router.sh(f"nft 'flush chain inet test forward{added}'")

    @contextlib.contextmanager
    def rules(self, *rules):
        """Applies nftables rules to the packets that the router forwards."""
        self._rules += rules
        self._apply_rules()
        try:
            yield
        finally:
            for rule in rules:
                self._rules.remove(rule)
            self._apply_rules()

    def drop(self, host, which=""):
        """Drops the packets to and from `host` that match `which`."""
        return self.rules(*(f"{side} {host.port} {which} drop" for side in ("iifname", "oifname")))

    def lose(self, host, percent):
        return self.drop(host, f"numgen random mod 100 < {percent}")

    def black_hole(self, host, which=""):
        """Drops large packets without a word, as a tunnel does whose ICMP is filtered."""
        return self.drop(host, f"{which} meta length gt 1400")

    def forget_flows(self, host):
        for ip in (host.ip, host.ip6):
            self.router.run("conntrack", "--delete", "--orig-src", ip)

    def narrow(self, host, up, bits_per_second, queue_seconds, burst="4k"):
        """Limits one direction of a host's link, behind a queue as a modem has."""
        limit = int(bits_per_second / 8 * queue_seconds)
        queue = f"root tbf rate {bits_per_second} burst {burst} limit {limit}"
        device = f"from-{host.name}" if up else host.port
        if up:  # A queue on the host itself would hold TCP back, so the packets take a detour.
            self.router.sh(
                f"ip link add name {device} up type ifb; tc qdisc add dev {host.port} ingress;"
                f"tc filter add dev {host.port} ingress protocol all u32 match u32 0 0"
                f" action mirred egress redirect dev {device}"
            )
        self.router.sh(f"tc qdisc add dev {device} {queue}")

    def narrow_downloads(self, host, bits_per_second, queue_seconds):
        """Limits what a host receives. IPv4 packets under 1,024 bytes skip the queue."""
        port, limit = host.port, int(bits_per_second / 8 * queue_seconds)
        self.router.sh(
            f"tc qdisc add dev {port} root handle 1: htb default 1;"
            f"tc class add dev {port} parent 1: classid 1:1 htb rate 1gbit quantum 1514;"
            f"tc qdisc add dev {port} parent 1:1 tbf rate {bits_per_second} burst 4k limit {limit};"
            f"tc filter add dev {port} parent 1: protocol ip u32 match u16 0 0xfc00 at 2 flowid 1:"
        )
