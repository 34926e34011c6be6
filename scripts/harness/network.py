"""A test network: a named namespace for every machine, and one for the bridge between them.

It has no connection to the machine's own network. Unlike `orchestra.testing`, it starts no master or agent.
"""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from orchestra_agent.network.kernel import netns

CENTRE = "net"
_SUBNET = "10.77.0"
_NETNS = Path("/run/netns")
# How long a killed process may take to disappear.
_DEATH_SECONDS = 10.0


class Network:
    """The namespaces of one run. The central one has the bridge and the clients, and is never cut off."""

    def __init__(self, run: int, machines: Sequence[str], prefix: str) -> None:
        self._prefix = f"{prefix}-{run}"
        self._hosts = {name: f"{_SUBNET}.{number}" for number, name in enumerate(machines, 11)}
        # Machine -> the machines from which it drops all packets.
        self._dropped: dict[str, set[str]] = {name: set() for name in machines}

    def address(self, machine: str) -> str:
        """The machine's address."""
        return self._hosts[machine]

    def namespace(self, machine: str) -> str:
        """The path of the machine's namespace."""
        return str(_NETNS / f"{self._prefix}-{machine}")

    def make(self) -> None:
        """Creates the namespaces and their links. Raises: OSError."""
        centre = f"{self._prefix}-{CENTRE}"
        run_ip([f"netns add {centre}", *(f"netns add {self._prefix}-{name}" for name in self._hosts)])
        lines = ["link set lo up", "link add bridge type bridge", "link set bridge up"]
        lines.append(f"address add {_SUBNET}.1/24 dev bridge")
        for name in self._hosts:
            peer = f"{self._prefix}-{name}"
            lines.append(f"link add port-{name} type veth peer name eth0 netns {peer}")
            lines.append(f"link set port-{name} master bridge up")
        run_ip(lines, centre)
        for name, address in self._hosts.items():
            within = ["link set lo up", f"address add {address}/24 dev eth0", "link set eth0 up"]
            run_ip(within, f"{self._prefix}-{name}")

    def remove(self) -> None:
        """Removes the namespaces and kills the processes in them. Safe to call twice."""
        for name in (*self._hosts, CENTRE):
            remove_namespace(f"{self._prefix}-{name}")

    def processes(self, machine: str) -> list[int]:
        """The processes on a machine."""
        return _pids_in(f"{self._prefix}-{machine}")

    @contextlib.contextmanager
    def entered(self, machine: str) -> Iterator[None]:
        """Moves this thread onto a machine."""
        with open(self.namespace(machine)) as namespace, netns.entered(namespace.fileno()):
            yield

    def cut(self, one: Iterable[str], other: Iterable[str]) -> None:
        """Drops all packets between two groups of machines."""
        one = set(one)
        other = set(other)
        for name in one:
            self._drop_from(name, self._dropped[name] | other - {name})
        for name in other:
            self._drop_from(name, self._dropped[name] | one - {name})

    def heal(self) -> None:
        """Ends all cuts."""
        for name, others in self._dropped.items():
            if others:
                self._drop_from(name, set())

    def link(self, machine: str, *, up: bool) -> None:
        """Sets the machine's link up or down. While it is down, nothing reaches the machine."""
        run_ip([f"link set port-{machine} {'up' if up else 'down'}"], f"{self._prefix}-{CENTRE}")

    def _source_seen_by(self, receiver: str, sender: str) -> str:
        """Returns the address or subnet from which one machine's packets come when they reach another."""
        return self._hosts[sender]

    def _drop_from(self, name: str, others: set[str]) -> None:
        rules = ["add table inet chaos", "delete table inet chaos"]
        if others:
            addresses = ", ".join(sorted({self._source_seen_by(name, each) for each in others}))
            rules += [
                "add table inet chaos",
                # Before routing, for the packets of pods too.
                "add chain inet chaos input { type filter hook prerouting priority -300; policy accept; }",
                f"add rule inet chaos input ip saddr {{ {addresses} }} drop",
            ]
        run_with_input(
            ["nsenter", f"--net={self.namespace(name)}", "nft", "-f", "-"], "\n".join(rules) + "\n"
        )
        self._dropped[name] = others


def remove_namespace(namespace: str) -> None:
    """Kills the processes in a named network namespace, and deletes it if it exists."""
    end = time.monotonic() + _DEATH_SECONDS
    while inside := _pids_in(namespace):
        if time.monotonic() >= end:
            break
        for pid in inside:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
    if (_NETNS / namespace).exists():
        subprocess.run(["ip", "netns", "delete", namespace], check=False, capture_output=True)


def _pids_in(namespace: str) -> list[int]:
    found = subprocess.run(["ip", "netns", "pids", namespace], check=False, capture_output=True, text=True)
    return [int(word) for word in found.stdout.split() if int(word) != os.getpid()]


def run_ip(lines: Sequence[str], namespace: str = "") -> None:
    """Runs commands of `ip` in a named network namespace, or in this one. Raises: OSError."""
    within = ["-netns", namespace] if namespace else []
    run_with_input(["ip", *within, "-batch", "-"], "\n".join(lines) + "\n")


def run_with_input(command: Sequence[str], text: str) -> None:
    """Runs a command with this text as its input. Raises: OSError, with the command's error output."""
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(f"{' '.join(command)}: {done.stderr.strip()}; its input was:\n{text}")
