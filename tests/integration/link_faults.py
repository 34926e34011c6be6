"""Drops TCP packets between the processes of a test's cluster, as a broken network does."""

import contextlib
import subprocess
from collections.abc import Iterator

from orchestra_agent.network.kernel import netns


def _output_of(*words: str) -> str:
    return subprocess.run(words, check=True, capture_output=True, text=True).stdout


@contextlib.contextmanager
def breakable_network() -> Iterator[None]:
    """Runs the `with` block in a new network namespace, in which the other functions work."""
    with netns.entered(None):
        _output_of("ip", "link", "set", "lo", "up")
        _output_of("nft", "table ip faults { chain wire { type filter hook input priority 0; }; }")
        yield


def drop(address: str, which: str = "") -> None:
    """Drops the packets to HOST:PORT. `which` is a further condition in nftables' syntax."""
    host, _, port = address.rpartition(":")
    _output_of("nft", f"add rule ip faults wire ip daddr {host} tcp dport {port} {which} drop")


def heal() -> None:
    """Lets all packets through again."""
    _output_of("nft", "flush table ip faults")


def cut_off(pid: int, address: str) -> None:
    """Nothing gets from this process to an address, and nobody makes a new connection to it."""
    drop(address, "tcp flags syn")
    lines = _output_of("ss", "-Htnp", "state", "established", "dst", address).splitlines()
    for line in (each for each in lines if f"pid={pid}," in each):
        drop(address, f"tcp sport {line.split()[2].rpartition(':')[2]}")
