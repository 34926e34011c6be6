"""The preflight checks of `orchestra fleet up`, which examine hosts over SSH before anything is installed.

This module collects each host's facts, and tests the ports between the hosts with real packets. Most of the
evaluation is in `orchestra.hosts.doctor`.
"""

import asyncio
import inspect
import json
import secrets
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.namespace_rules import NESTING_REMEDY
from orchestra.hosts.doctor import probe
from orchestra.hosts.doctor.between_hosts import (
    ExaminedHost,
    ProbePath,
    between_hosts_problems,
    blocked_port_problems,
    paths_to_probe,
    public_port_problems,
)
from orchestra.hosts.doctor.facts import MachineFacts, parse_facts
from orchestra.hosts.doctor.host import MIB, host_problems, unwritable_disk_problem
from orchestra.hosts.doctor.purpose import VXLAN_PORT, MachinePurpose, RolePort
from orchestra.hosts.doctor.script import FACTS_SCRIPT
from orchestra.hosts.fleet.bundles.platform import format_version
from orchestra.hosts.fleet.bundles.pythons import OLDEST_PYTHON
from orchestra.hosts.fleet.bundles.releases import CURRENT
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.plans import Place
from orchestra.hosts.fleet.ssh.shell import RemoteShell
from orchestra.hosts.services.layout import AGENT, INSTALL_DIR, MASTER
from orchestra.locked import has_binary_builds
from orchestra.objects.names import dns_subdomain
from orchestra.objects.problems.problem import Problem, Severity, worst_first

# The free disk space that installing Orchestra needs.
_INSTALL_BYTES: Final = 350 * MIB
# The oldest Python that runs the program `probe.py`.
_PROBE_PYTHON_MIN: Final = (3, 6)

MachineCheck = Callable[[MachineFacts, MachinePurpose], Iterable[Problem]]


@dataclass(frozen=True)
class CandidateHost:
    """A host to be examined, with the name, the address and the roles that it is to get."""

    shell: RemoteShell
    # The host's entry in the inventory, with the flags of its roles.
    entry: InventoryHost
    facts: MachineFacts
    name: str
    address: str
    roles: frozenset[str]
    # The roles whose daemons are installed on the host already.
    installed: frozenset[str] = frozenset()
    place: Place = field(default_factory=Place)
    # As in `ExaminedHost`.
    public_host: str = ""
    has_managed_firewall: bool = False

    @property
    def examined(self) -> ExaminedHost:
        return ExaminedHost(
            self.name,
            self.address,
            self.facts,
            MachinePurpose(self.roles, self.installed, _flags(self.entry)),
            self.place.site,
            self.place.master_address,
            self.public_host,
            self.has_managed_firewall,
        )


def _flags(entry: InventoryHost) -> dict[str, Mapping[str, object]]:
    """Returns the flags that the inventory sets for a host, by role."""
    return {MASTER: entry.master, AGENT: entry.agent}


async def gather_facts(shell: RemoteShell, entry: InventoryHost) -> MachineFacts:
    """Runs the fact-collecting script on a host, and returns the host's facts. Raises: OrchestraError."""
    # SSH_CONNECTION has the address at which the host was reached. It is read separately, because the script
    # runs under sudo, which drops the variable. This first command also opens the SSH connection, so that the
    # script runs without that delay. That matters, because the host's clock is compared with the local times
    # before and after the script.
    echoed = await shell.run('printf "\\n%s" "${SSH_CONNECTION:-}"', root=False)
    ssh_connection = echoed.out.rpartition("\n")[2]
    folders_to_check = MachinePurpose(flags=_flags(entry)).folders
    started_at = time.time()
    result = await shell.run(FACTS_SCRIPT, ssh_connection, *folders_to_check)
    return parse_facts(result.out, started_at, time.time())


async def examine_hosts(
    candidates: Sequence[CandidateHost], mirror_problems: MachineCheck, *, wants_mirrors: bool = False
) -> list[list[Problem]]:
    """Returns the problems of each candidate, the fatal ones first. It changes nothing on the hosts.

    What mirrored volumes need is checked with `wants_mirrors`, or if a host has such a volume.
    """
    hosts = [each.examined for each in candidates]
    found = [[*installation_problems(host), *host_problems(host.facts, host.purpose)] for host in hosts]
    if wants_mirrors or any(host.facts.has_mirrored_volumes for host in hosts):
        for problems, host in zip(found, hosts, strict=True):
            problems.extend(mirror_problems(host.facts, host.purpose))
    blocked = await _PortTest(candidates, hosts).problems()
    for index, problem in (*between_hosts_problems(hosts), *blocked, *public_port_problems(hosts)):
        found[index].append(problem)
    return [worst_first(each) for each in found]


def installation_problems(host: ExaminedHost) -> Iterator[Problem]:
    """Yields the problems that keep Orchestra from being installed on a host."""
    if host.facts.lacks_nesting and AGENT in host.purpose.roles:
        yield Problem(
            "machine/nesting",
            Severity.WARNING,
            "this system container may not nest containers, so containers with an image do not start",
            NESTING_REMEDY,
        )
    if dns_subdomain(host.name):
        remedy = "give it a `name` in the inventory, of lower-case letters, digits and hyphens"
        yield Problem(
            "machine/name/invalid", Severity.FATAL, f'"{host.name}" cannot be the name of a node', remedy
        )
    facts = host.facts
    if max(facts.python_version, facts.release_python_version) < OLDEST_PYTHON and not has_binary_builds(
        facts.user_arch, facts.libc, facts.libc_version
    ):
        reason = (
            f"Python {format_version(facts.python_version)} is too old"
            if facts.python
            else "Python is missing"
        )
        libc = f"{facts.libc} {format_version(facts.libc_version)}" if facts.libc else "an unknown C library"
        cause = f"{reason}, and none can be downloaded for {facts.user_arch} with {libc}"
        yield Problem(
            "machine/python",
            Severity.FATAL,
            cause,
            f"install Python {format_version(OLDEST_PYTHON)} or newer on the host",
        )
    disk = facts.disks.get(INSTALL_DIR)
    if disk is None or host.purpose.installed:
        # The disk is unknown, or Orchestra is already installed on this host.
        return
    if problem := unwritable_disk_problem(disk, needed_bytes=_INSTALL_BYTES):
        yield problem
    if "noexec" in disk.options:
        cause = f"no program can run from {INSTALL_DIR}"
        yield Problem("machine/disk/noexec", Severity.FATAL, cause, f"mount {disk.mount} without `noexec`")


class _PortTest:
    """Finds blocked ports by sending real packets between the hosts.

    It runs the program `probe.py` on each host at most three times: to listen, to dial the other hosts, and
    to stop listening. Hosts are identified by their index in the list of candidates.
    """

    def __init__(self, candidates: Sequence[CandidateHost], hosts: Sequence[ExaminedHost]) -> None:
        self._candidates = candidates
        self._hosts = hosts
        # This token and a host's index identify that host's listener.
        self._token = f"orchestra-probe-{secrets.token_hex(8)}"
        # The ports that each host's listener has bound.
        self._listening: dict[int, list[RolePort]] = {}
        # The sender's result for each path that was dialed: "open", "refused" or "lost" (no answer).
        self._outcomes: dict[ProbePath, str] = {}
        # The hosts whose listener has received no UDP datagram.
        self._without_datagram: set[int] = set()
        # The hosts that could not be tested, each with the reason.
        self._untested: dict[int, str] = {}

    async def problems(self) -> list[tuple[int, Problem]]:
        """Runs the test. Returns its problems, each with the index of its host."""
        paths = paths_to_probe(self._hosts)
        try:
            await asyncio.gather(*map(self._listen, {path.target for path in paths}))
            by_source = defaultdict(list)
            for path in paths:
                is_udp = path.port == VXLAN_PORT
                # Without a listener, a UDP test cannot tell an open port from a blocked one.
                if not is_udp or self._has_listener(path):
                    by_source[path.source].append(path)
            await asyncio.gather(*(self._dial(index, outgoing) for index, outgoing in by_source.items()))
        finally:
            await asyncio.gather(*map(self._stop, list(self._listening)))
        found = list(blocked_port_problems(self._hosts, filter(self._is_blocked, paths)))
        for index, why in self._untested.items():
            purpose = self._hosts[index].purpose
            ports = f"{purpose.api_port}, {purpose.peer_port} and {VXLAN_PORT}"
            remedy = f"see that hosts reach each other at {ports}"
            found.append(
                (
                    index,
                    Problem(
                        "machine/firewall/untried",
                        Severity.WARNING,
                        f"its firewall was not tried: {why}",
                        remedy,
                    ),
                )
            )
        return found

    def _has_listener(self, path: ProbePath) -> bool:
        return path.port in self._listening.get(path.target, ())

    def _is_blocked(self, path: ProbePath) -> bool:
        outcome = self._outcomes.get(path, "open")
        if path.port == VXLAN_PORT:
            # The listener replies to each datagram. A firewall may drop only that reply, which is harmless,
            # because VXLAN sends all its packets to VXLAN_PORT. So the port counts as blocked only if the
            # listener has also received nothing.
            return outcome != "open" and path.target in self._without_datagram
        # Without a listener, a refused connection is normal and does not indicate a firewall.
        return outcome == "lost" or (outcome == "refused" and self._has_listener(path))

    async def _listen(self, index: int) -> None:
        # This omits the ports of roles that are installed already, whose daemons may bind them at any moment.
        if ports := self._hosts[index].purpose.ports_to_be_bound:
            # The listener is recorded before it starts, so that an interrupted run stops it too.
            self._listening[index] = []
            bound = (
                await self._run_probe(index, "listen", [(port.protocol, port.number) for port in ports]) or ()
            )
            self._listening[index] = [port for port, is_bound in zip(ports, bound, strict=False) if is_bound]

    async def _dial(self, index: int, paths: Sequence[ProbePath]) -> None:
        targets = [
            (path.port.protocol, path.address(self._hosts), path.port.number, f"{self._token}-{path.target}")
            for path in paths
        ]
        self._outcomes.update(zip(paths, await self._run_probe(index, "dial", targets) or (), strict=False))

    async def _stop(self, index: int) -> None:
        has_received = await self._run_probe(index, "stop", None)
        # `has_received` is whether the listener got any UDP datagram of this test.
        if has_received is None:
            # Either the listener had already exited after its time limit, or `_run_probe` has failed. In the
            # second case, `_untested` already has the error, and keeps it.
            del self._listening[index]
            self._untested.setdefault(index, "the other hosts took too long")
        elif not has_received:
            self._without_datagram.add(index)

    async def _run_probe(self, index: int, step: str, step_input: object) -> Any:
        """Runs one step of `probe.py` on a host, and returns its result as parsed JSON.

        Returns None if the host cannot run it, because one such host must not hide the others' problems.
        """
        candidate = self._candidates[index]
        try:
            token = f"{self._token}-{index}"
            return await run_probe(
                candidate.shell, candidate.facts, bool(candidate.installed), step, token, step_input
            )
        except OrchestraError as error:
            self._untested.setdefault(index, str(error))
            return None


async def run_probe(
    shell: RemoteShell, facts: MachineFacts, is_installed: bool, step: str, token: str, step_input: object
) -> object:
    """Runs one step of `probe.py` on a host, and returns its parsed result. Raises: OrchestraError."""
    has_python = facts.python_version >= _PROBE_PYTHON_MIN
    if not (has_python or is_installed):
        raise OrchestraError("the test needs Python on the host")
    # Without a usable Python, use the one that came with Orchestra.
    python = facts.python if has_python else f"{CURRENT}/bin/python"
    command = (python, "-IS", "-", step, token, json.dumps(step_input))
    result = await shell.run('exec "$@"', *command, stdin=inspect.getsource(probe).encode())
    try:
        return json.loads(result.out.strip().rpartition("\n")[2])
    except ValueError as error:
        raise OrchestraError(str(error)) from None
