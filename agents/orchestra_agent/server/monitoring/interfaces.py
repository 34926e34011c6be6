"""Parses the traffic counters of network interfaces.

Every node takes readings for the history. This module is separate so that such a node need not load
`counters.py` and the code that measures volumes.

Source: proc(5).
"""

from collections.abc import Iterator
from typing import Final

from orchestra.pb.metrics_v1_pb2 import Counters

# Maps keys in `Counters.values` to the positions of their numbers in a line of /proc/net/dev.
_NET_DEV_COLUMNS: Final = {
    f"{direction}_{name}": first + number
    for direction, first in (("rx", 0), ("tx", 8))
    for number, name in enumerate(("bytes", "packets", "errors", "dropped"))
}
# This file shows the interfaces of the network namespace that the reading thread is in.
NET_DEV_PATH: Final = "/proc/thread-self/net/dev"


def interface_counters(uid: str, text: str) -> Iterator[Counters]:
    """Parses /proc/net/dev, and yields the counters of each interface except the loopback.

    `uid` is that of the pod, or "" for the node.
    """
    for name, columns in _interfaces(text):
        values = {key: int(columns[at]) for key, at in _NET_DEV_COLUMNS.items()}
        yield Counters(uid=uid, interface=name, values=values)


def interface_bytes(text: str) -> dict[str, tuple[int, int]]:
    """Parses /proc/net/dev. Returns the bytes received and sent by each interface except the loopback."""
    received = _NET_DEV_COLUMNS["rx_bytes"]
    sent = _NET_DEV_COLUMNS["tx_bytes"]
    return {name: (int(columns[received]), int(columns[sent])) for name, columns in _interfaces(text)}


def _interfaces(text: str) -> Iterator[tuple[str, list[str]]]:
    # Not splitlines(), which also splits at characters that a pod could put into an interface's name.
    for line in text.split("\n")[2:]:
        name, _, numbers = line.strip(" ").rpartition(":")
        if name not in ("", "lo"):
            yield name, numbers.split()
