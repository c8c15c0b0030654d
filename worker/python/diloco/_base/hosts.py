"""Finds the address at which the bridges of a site's ranks can meet.

The session adds the result of `placement` to each rank's first message to its bridge.
"""

import contextlib
import fcntl
import ipaddress
import os
import secrets
import socket
from pathlib import Path

from .bridge import Message
from .ranks import Ranks

_SIOCGIFADDR = 0x8915
_ADDRESS_IN_IFREQ = slice(20, 24)


def placement(ranks: Ranks) -> Message:
    """Returns this rank's number, its neighbours on the machine, its address and a shared secret.

    Every rank must call this. The bridges meet at the address in the leader's result.
    """
    machines = ranks.collect(_machine())
    local = machines.count(machines[ranks.rank])
    host = "127.0.0.1" if local == ranks.size else _gloo_address()
    place = {"rank": ranks.rank, "ranks": ranks.size, "local_ranks": local, "host": host}
    cpus = ranks.collect((_machine(), os.sched_getaffinity(0)))
    place["cpu_sharers"] = cpus.count(cpus[ranks.rank])
    return place | {"secret": ranks.share(secrets.token_hex(16))}


def _machine() -> list[str]:
    """Returns an identifier that is equal in processes that share their loopback interface."""
    try:
        return [
            os.readlink("/proc/self/ns/net"),
            Path("/proc/sys/kernel/random/boot_id").read_text(),
        ]
    except OSError:
        return [socket.gethostname()]


def _gloo_address() -> str:
    """Returns the address that Gloo would choose, at which the ranks have reached this host."""
    if interface := os.environ.get("GLOO_SOCKET_IFNAME", "").partition(",")[0]:
        with contextlib.suppress(OSError), socket.socket() as probe:
            reply = fcntl.ioctl(probe, _SIOCGIFADDR, interface.encode().ljust(256, b"\0"))
            return socket.inet_ntoa(reply[_ADDRESS_IN_IFREQ])
        with contextlib.suppress(OSError):
            rows = map(str.split, Path("/proc/net/if_inet6").read_text().splitlines())
            # The fourth column is the scope, which is lowest for a global address.
            if found := sorted((row[3], row[0]) for row in rows if row[-1] == interface):
                address = ipaddress.IPv6Address(int(found[0][1], 16))
                return f"{address}%{interface}" if address.is_link_local else str(address)
    with contextlib.suppress(OSError):
        for family, *_, where in socket.getaddrinfo(socket.gethostname(), None):
            with contextlib.suppress(OSError), socket.socket(family) as probe:
                probe.bind(where)
                return socket.getnameinfo(probe.getsockname(), socket.NI_NUMERICHOST)[0]
    return "127.0.0.1"
