"""Examines hosts over SSH before anything is installed on them. The doctor judges what they say."""

import asyncio
import inspect
import json
import secrets
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any, Final

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.hosts.doctor import probe
from orchestra.hosts.doctor.facts import MachineFacts, parse_facts
from orchestra.hosts.doctor.group import (
    ExaminedHost,
    ProbePath,
    between_hosts_findings,
    blocked_port_findings,
    paths_to_probe,
)
from orchestra.hosts.doctor.host import MIB, host_findings, unwritable_disk_finding
from orchestra.hosts.doctor.purpose import VXLAN_PORT, MachinePurpose, RolePort
from orchestra.hosts.doctor.script import FACTS_SCRIPT
from orchestra.hosts.fleet.bundles.platform import dotted
from orchestra.hosts.fleet.bundles.pythons import OLDEST, can_bring
from orchestra.hosts.fleet.bundles.releases import CURRENT
from orchestra.hosts.fleet.ssh.shell import Shell
from orchestra.hosts.services.layout import AGENT, INSTALL_DIR, MASTER
from orchestra.objects.findings.finding import Finding, worst_first
from orchestra.objects.names import dns_subdomain

_RELEASE_BYTES: Final = 150 * MIB
_PROBE_PYTHON: Final = (3, 6)


@dataclass(frozen=True)
class Candidate:
    """A host to be examined, with the name, the address and the roles that it is to get."""

    shell: Shell
    facts: MachineFacts
    name: str
    address: str
    roles: frozenset[str]
    # The roles that the host has already.
    installed: frozenset[str] = frozenset()


def _flags(shell: Shell) -> dict[str, Any]:
    return {MASTER: shell.host.master, AGENT: shell.host.agent}


async def gather(shell: Shell) -> MachineFacts:
    """Runs the doctor's script on a host, and returns the host's facts. Raises: OrchestraError."""
    # This also opens the connection, so that the time for that does not blur the reading of the clock.
    said = await shell.run('printf "\\n%s" "${SSH_CONNECTION:-}"', root=False)
    asked = time.time()
    result = await shell.run(
        FACTS_SCRIPT, said.out.rpartition("\n")[2], *MachinePurpose(flags=_flags(shell)).folders
    )
    return parse_facts(result.out, asked, time.time())


async def examine(candidates: Sequence[Candidate]) -> list[list[Finding]]:
    """Returns the faults of each candidate, the fatal ones first. It changes nothing on the hosts."""
    peers = [
        ExaminedHost(
            each.name,
            each.address,
            each.facts,
            MachinePurpose(each.roles, each.installed, _flags(each.shell)),
        )
        for each in candidates
    ]
    found = [[*obstacles(peer), *host_findings(peer.facts, peer.purpose)] for peer in peers]
    for at, finding in (*between_hosts_findings(peers), *await _Trial(candidates, peers).findings()):
        found[at].append(finding)
    return [worst_first(each) for each in found]


def obstacles(peer: ExaminedHost) -> Iterator[Finding]:
    """Yields the faults that keep Orchestra from being installed on a host."""
    if dns_subdomain(peer.name):
        remedy = "give it a `name` in the inventory, of lower-case letters, digits and hyphens"
        yield Finding(f'"{peer.name}" cannot be the name of a node', remedy, True)
    facts = peer.facts
    if facts.python_version < OLDEST and not can_bring(facts.user_arch, facts.libc, facts.libc_version):
        has = f"Python {dotted(facts.python_version)} is too old" if facts.python else "Python is missing"
        libc = f"{facts.libc} {dotted(facts.libc_version)}" if facts.libc else "an unknown C library"
        problem = f"{has}, and none can be brought for {facts.user_arch} with {libc}"
        yield Finding(problem, f"install Python {dotted(OLDEST)} or newer on the host", True)
    disk = facts.disks.get(INSTALL_DIR)
    if disk is None or peer.purpose.installed:
        return
    if finding := unwritable_disk_finding(disk, _RELEASE_BYTES):
        yield finding
    if "noexec" in disk.options:
        yield Finding(f"no program can run from {INSTALL_DIR}", f"mount {disk.mount} without `noexec`", True)


class _Trial:
    """Finds blocked ports by sending real packets between the hosts, with at most three commands on each."""

    def __init__(self, candidates: Sequence[Candidate], peers: Sequence[ExaminedHost]) -> None:
        self._candidates = candidates
        self._peers = peers
        self._token = f"orchestra-probe-{secrets.token_hex(8)}"
        self._listening: dict[int, list[RolePort]] = {}
        self._outcomes: dict[ProbePath, str] = {}
        self._deaf: set[int] = set()
        self._untried: dict[int, str] = {}

    async def findings(self) -> list[tuple[int, Finding]]:
        paths = paths_to_probe(self._peers)
        try:
            await asyncio.gather(*map(self._listen, {path.target for path in paths}))
            by_source = defaultdict(list)
            for path in paths:
                if path.port != VXLAN_PORT or self._has_listener(path):
                    by_source[path.source].append(path)
            await asyncio.gather(*(self._dial(at, own) for at, own in by_source.items()))
        finally:
            await asyncio.gather(*map(self._stop, list(self._listening)))
        found = list(blocked_port_findings(self._peers, filter(self._is_blocked, paths)))
        for at, why in self._untried.items():
            purpose = self._peers[at].purpose
            remedy = (
                f"see that hosts reach each other at {purpose.api_port}, {purpose.peer_port} and {VXLAN_PORT}"
            )
            found.append((at, Finding(f"its firewall was not tried: {why}", remedy, False)))
        return found

    def _has_listener(self, path: ProbePath) -> bool:
        return path.port in self._listening.get(path.target, ())

    def _is_blocked(self, path: ProbePath) -> bool:
        outcome = self._outcomes.get(path, "open")
        if path.port == VXLAN_PORT:
            # Only the receiver knows whether a datagram came. Its answer may be late, or be dropped on a path
            # that VXLAN does not use.
            return outcome != "open" and path.target in self._deaf
        # Where nothing is known to listen, a refusal may be the kernel's own.
        return outcome == "lost" or (outcome == "refused" and self._has_listener(path))

    async def _listen(self, at: int) -> None:
        # The ports of an installed role are left alone, because it may bind them at any moment.
        if ports := self._peers[at].purpose.ports_to_be_bound:
            # The listener is recorded before it starts, so that an interrupted run stops it too.
            self._listening[at] = []
            bound = await self._step(at, "listen", [port[:2] for port in ports]) or ()
            self._listening[at] = [port for port, is_bound in zip(ports, bound, strict=False) if is_bound]

    async def _dial(self, at: int, paths: Sequence[ProbePath]) -> None:
        targets = [
            (port.protocol, self._peers[to].address, port.number, f"{self._token}-{to}")
            for _, to, port in paths
        ]
        self._outcomes.update(zip(paths, await self._step(at, "dial", targets) or (), strict=False))

    async def _stop(self, at: int) -> None:
        has_heard = await self._step(at, "stop", None)
        if has_heard is None:
            del self._listening[at]
            self._untried.setdefault(at, "the other hosts took too long")
        elif not has_heard:
            self._deaf.add(at)

    async def _step(self, at: int, step: str, given: object) -> Any:
        """Runs one step of the probe on a host, and returns its result.

        Returns None if the host cannot run it, because one such host must not hide the faults of the others.
        """
        host = self._candidates[at]
        has_own = host.facts.python_version >= _PROBE_PYTHON
        if not (has_own or host.installed):
            self._untried[at] = "that takes a Python on the host"
            return None
        python = host.facts.python if has_own else f"{CURRENT}/bin/python"
        line = (python, "-IS", "-", step, f"{self._token}-{at}", json.dumps(given))
        try:
            result = await host.shell.run('exec "$@"', *line, stdin=inspect.getsource(probe).encode())
            return json.loads(result.out.strip().rpartition("\n")[2])
        except (OrchestraError, ValueError) as error:
            self._untried.setdefault(at, str(error))
            return None
