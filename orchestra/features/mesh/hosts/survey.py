"""Finds out with real packets which hosts of a fleet reach which, for `orchestra fleet up` and `fleet add`.

It runs before the other checks, because those must test only the connections that can exist. Hosts that share
a LAN send no packet. `topology.py` chooses the packets, and evaluates the answers.
"""

import asyncio
import contextlib
import secrets
import socket
from collections.abc import Sequence
from dataclasses import replace
from ipaddress import ip_address
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.features.mesh.hosts import topology
from orchestra.features.mesh.hosts.checks import implementation_problems
from orchestra.features.mesh.hosts.status import read_status
from orchestra.features.mesh.hosts.topology import Answers, Probe, SurveyedHost, masters_at_other_sites
from orchestra.hosts.doctor.purpose import MachinePurpose, RolePort
from orchestra.hosts.fleet.features import Survey
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.plans import PUBLIC_ADDRESS, Place
from orchestra.hosts.fleet.preflight import run_probe
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.network import sites
from orchestra.objects.problems.problem import Problem

_SSH_PORT: Final = 22
_RESOLVE_SECONDS: Final = 5.0


async def survey_hosts(fleet: FleetOperation) -> Survey:
    """Sets the `place` of each host that has not failed. It changes nothing on the hosts."""
    remotes = fleet.working
    masters = [each.facts for each in remotes if MASTER in each.host.roles]
    for remote in remotes:
        if ":" not in remote.installed.address:
            remote.facts = replace(remote.facts, address=topology.node_address(remote.facts, masters))
    hosts = [_describe(each) for each in remotes]
    # A name may take seconds to resolve, and hosts that are known to share a LAN do not need that.
    if len(set(topology.group_by_lan(hosts))) > 1:
        dialled = await asyncio.gather(*map(_dialled_address, remotes))
        hosts = [host._replace(dialled_address=each) for host, each in zip(hosts, dialled, strict=True)]
    lans = topology.group_by_lan(hosts)
    has_several_lans = len(set(lans)) > 1
    answers = await _send(remotes, hosts, topology.plan_probes(hosts, lans)) if has_several_lans else {}
    places = topology.locate(hosts, lans, answers)
    remote_masters = masters_at_other_sites(hosts, places)
    needs_mesh = topology.needs_mesh(hosts, places)
    has_mesh = any(host.facts.is_in_mesh for host in hosts)
    requested = {host.purpose.flag(MASTER, "encryption") for host in hosts}
    problems: dict[RemoteHost, list[Problem]] = {remote: [] for remote in remotes}
    if needs_mesh and await _is_encryption_off(fleet, requested):
        fleet.print_line(
            "warning: the hosts are at several sites, and the cluster's encryption is off, so they must "
            "reach each other without NAT. `orchestra mesh encrypt sites` connects sites with WireGuard."
        )
        for remote, host in zip(remotes, hosts, strict=True):
            remote.place = Place(detected_address=host.detected_address)
        return Survey(problems, remote_masters=remote_masters)
    needs_mesh = needs_mesh or sites.ALL in requested
    for index, problem in topology.site_problems(hosts, places, answers):
        problems[remotes[index]].append(problem)
    for remote, host, place in zip(remotes, hosts, places, strict=True):
        remote.place = place
        if needs_mesh and host.is_member:
            # The fleet supplies wireguard-go.
            problems[remote] += implementation_problems(host.facts, has_wireguard_go=True)
    return Survey(problems, needs_mesh, needs_mesh or has_mesh or has_several_lans, remote_masters)


async def _is_encryption_off(fleet: FleetOperation, requested: set[str]) -> bool:
    """Whether the cluster has no mesh whatever its sites are. `requested` has the masters' --encryption."""
    if not fleet.cluster.master_hosts():
        return sites.OFF in requested
    if any(each.facts.is_in_mesh for each in fleet.working):
        return False
    try:
        return (await read_status(fleet.cluster))["encryption"] == sites.OFF
    except OrchestraError:
        # No master runs. The launch starts them, and then asks again.
        return False


def _describe(remote: RemoteHost) -> SurveyedHost:
    """Returns what is known about a host without I/O, which leaves out its `dialled_address`."""
    host = remote.host
    installed = remote.installed
    joined = frozenset(filter(installed.has_joined, installed.roles))
    _, port = remote.shell.destination
    return SurveyedHost(
        name=remote.name,
        address=remote.own_address if _is_ip(remote.own_address) else remote.facts.address,
        facts=remote.facts,
        purpose=MachinePurpose(host.roles, joined, {MASTER: host.master, AGENT: host.agent}),
        site_label=remote.site_label,
        given_address=str(host.agent.get(PUBLIC_ADDRESS, "")),
        is_standard_port=port == _SSH_PORT,
        detected_address=installed.detected_address,
        advertised=installed.address if MASTER in joined else "",
    )


def _is_ip(text: str) -> bool:
    try:
        ip_address(text)
    except ValueError:
        return False
    return True


async def _dialled_address(remote: RemoteHost) -> str:
    """Returns the IP address of the host name that SSH has dialled, or "" if this computer cannot tell."""
    target, _ = remote.shell.destination
    if not target or _is_ip(target):
        return target
    addresses = []
    # Behind a jump host, a name may mean nothing here.
    with contextlib.suppress(OSError, UnicodeError):
        async with asyncio.timeout(_RESOLVE_SECONDS):
            found = await asyncio.get_running_loop().getaddrinfo(target, None, type=socket.SOCK_STREAM)
        addresses = [str(entry[4][0]) for entry in found]
    # Prefer the machine's own address, and then IPv4, which is what NAT translates.
    return min(addresses, key=lambda each: (each not in remote.facts.addresses, ":" in each), default="")


async def _send(
    remotes: Sequence[RemoteHost], hosts: Sequence[SurveyedHost], probes: Sequence[Probe]
) -> Answers:
    """Sends the probes whose source can run `probe.py`, and whose target could bind its port."""
    token = f"orchestra-survey-{secrets.token_hex(8)}"
    listening: dict[int, list[RolePort]] = {}
    answers: dict[Probe, str] = {}

    async def run(index: int, step: str, step_input: object) -> list[object]:
        remote = remotes[index]
        try:
            result = await run_probe(
                remote.shell, remote.facts, bool(remote.installed.roles), step, f"{token}-{index}", step_input
            )
        except OrchestraError:
            # The checks of the ports, which follow, report why this host cannot be tested.
            return []
        return result if isinstance(result, list) else []

    async def listen(index: int) -> None:
        ports = hosts[index].ports
        # The listener is recorded before it starts, so that an interrupted run stops it too.
        listening[index] = []
        bound = await run(index, "listen", [(port.protocol, port.number) for port in ports])
        listening[index] = [port for port, is_bound in zip(ports, bound, strict=False) if is_bound]

    async def identify(index: int) -> None:
        own = [each for each in probes if each.source == index and each.port in listening[each.target]]
        targets = [(each.port.protocol, each.address, each.number, f"{token}-{each.target}") for each in own]
        if own:
            answers.update(zip(own, map(str, await run(index, "identify", targets)), strict=False))

    try:
        await asyncio.gather(*map(listen, {probe.target for probe in probes}))
        await asyncio.gather(*map(identify, {probe.source for probe in probes}))
    finally:
        await asyncio.gather(*(run(index, "stop", None) for index in list(listening)))
    # The order of the problems must not depend on which host was fastest.
    return {probe: answers[probe] for probe in probes if probe in answers}
