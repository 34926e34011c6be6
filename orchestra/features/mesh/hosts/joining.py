"""Joins the agents of a fleet that may span several sites, for `orchestra fleet up` and `fleet add`.

The agents run the mesh, so they join before any further master, which may be reachable only through the mesh.
An agent that reaches no master without the mesh first gets an "invitation": the list of the mesh's members,
which the fleet carries from a master to the host over SSH.

A host's "mesh address" is its address inside the mesh. A master advertises it if another site uses the same
private range, because the machine's own address is ambiguous then.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.features.mesh.hosts.status import pair_that_needs, path_problems, read_status
from orchestra.features.mesh.hosts.survey import survey_hosts
from orchestra.features.mesh.hosts.wireguard import ensure_wireguard
from orchestra.hosts.fleet.address_changes import readdress_masters, redirect_agents
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.features import Survey
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.programs import ProgramSupply
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.network.sites import is_dns_name, is_public
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.problems.problem import abbreviate_names

# How long the agents may take to find their paths, unless --timeout is shorter.
_PATH_SECONDS: Final = 60.0
_POLL_SECONDS: Final = 1.0
_REQUEST_FLAGS: Final = ("name", "data-dir", "address", "public-address")


async def invite(fleet: FleetOperation, remote: RemoteHost) -> None:
    """Makes a host a member of the mesh. Its agent connects through the mesh at its next start.

    Raises: OrchestraError.
    """
    remote.show_step("inviting it to the mesh")
    settings = {"address": remote.facts.address, **remote.desired_settings(AGENT)}
    flags = [f"--{flag}={settings[flag]}" for flag in _REQUEST_FLAGS if flag in settings]
    request = await remote.run_orchestra("mesh", "request", *flags)
    site = [f"--site={remote.site_label}"] if remote.site_label else []
    invitation = await fleet.cluster.run("mesh", "invite", "-", "--ttl=1h", *site, stdin=request.out.encode())
    await remote.run_orchestra(
        "mesh", "accept", "-", f"--data-dir={settings['data-dir']}", stdin=invitation.encode()
    )


def reaches_directly(remote: RemoteHost, master: RemoteHost) -> bool:
    """Whether a host reaches the address that a master advertises, without the mesh."""
    if master.installed.mesh_address:
        return False
    is_public_name = is_dns_name(master.address) and master.address == master.public_host
    return remote.place.site == master.place.site or is_public(master.address) or is_public_name


@dataclass
class FleetMesh:
    """Brings a fleet's agents into the mesh, and checks its paths. All methods raise OrchestraError."""

    fleet: FleetOperation

    async def survey(self) -> Survey:
        return await survey_hosts(self.fleet)

    async def ensure_wireguard(self, supply: ProgramSupply) -> None:
        await ensure_wireguard(supply)

    async def readmit_agents(self) -> None:
        """Invites the members again whose nodes are not Ready, before their agents are restarted.

        A machine that was off for months has only outdated keys of the others, and one whose public address
        has changed is no longer found by them.
        """
        members = [each for each in self._members() if each.facts.is_in_mesh]
        try:
            nodes = await self.fleet.cluster.get_nodes() if members else {}
        except OrchestraError as error:
            # The masters may lack a quorum until the stopped agents run again.
            self.fleet.print_line(f"warning: nodes that are not ready get no new invitation: {error}")
            return

        async def readmit(remote: RemoteHost) -> None:
            try:
                await invite(self.fleet, remote)
            except OrchestraError as error:
                # The host has not failed, because a restart of its agent may be all that it needs.
                remote.show_note(f"warning: it gets no new invitation: {error}")

        unready = [each for each in members if each.name not in nodes or not is_ready(nodes[each.name])]
        await self.fleet.run_on_each(unready, readmit)

    async def connect(
        self,
        new_agents: Sequence[RemoteHost],
        join: Callable[[RemoteHost], Awaitable[None]],
        bundles: BundleBuilder,
    ) -> bool:
        """Joins the new agents: first the ones that reach a master, then the hubs, and then the others.

        A hub can be reached from other sites. An invitation is useful only if it lists one, or is for one.
        `join` starts an agent, and waits until its node is Ready. Returns whether all nodes are connected.
        """
        fleet = self.fleet
        waiting = list(new_agents)
        while waiting:
            await self._move_masters(bundles)
            masters = [each for each in fleet.cluster.master_hosts() if not each.failure]
            wave = [each for each in waiting if any(reaches_directly(each, master) for master in masters)]
            if not wave:
                wave = [each for each in waiting if each.place.is_hub] or waiting
                await fleet.run_on_each(wave, lambda each: invite(fleet, each))
                # The first invitation starts the mesh, and only then can a master move into it.
                await self._move_masters(bundles)
            await fleet.run_on_each(wave, join)
            await self.explain_failures(wave)
            waiting = [each for each in waiting if each not in wave]
        await self._move_masters(bundles, ask_always=True)
        return await self._check_paths(bundles)

    async def explain_failures(self, remotes: Sequence[RemoteHost]) -> None:
        """Prints why the other nodes have no path to those of these hosts that have failed."""
        failed = [each for each in remotes if each.failure]
        if not failed:
            return
        try:
            status = await read_status(self.fleet.cluster)
        except OrchestraError as error:
            self.fleet.print_line(
                f"warning: the cluster does not report the paths between its sites: {error}"
            )
            return
        problems = {
            path["member"]: f"{member['name']} has no path to it: {path['problem']}"
            for member in status["members"]
            for path in member["paths"]
            if path["problem"]
        }
        for remote in failed:
            remote.show_note(problems.get(remote.name, ""))

    def _members(self) -> list[RemoteHost]:
        return [each for each in self.fleet.working if each.installed.has_joined(AGENT) and each.is_member]

    async def _move_masters(self, bundles: BundleBuilder, *, ask_always: bool = False) -> None:
        """Makes the masters in overlapping ranges advertise their mesh addresses.

        The survey predicts an overlap, so a master can move while its own address still works. With
        `ask_always`, the cluster is asked even if none is predicted.
        """
        fleet = self.fleet
        masters = [
            each for each in self._members() if MASTER in each.host.roles and not each.installed.mesh_address
        ]
        if not ask_always and not any(
            each.place.overlaps and each.installed.has_joined(MASTER) for each in masters
        ):
            return
        members = {each["name"]: each for each in (await read_status(fleet.cluster))["members"]}
        moving = [
            each
            for each in masters
            if each.name in members
            and (each.place.overlaps or members[each.name]["usesMeshAddress"])
            and not is_public(each.address)
        ]
        running = [each for each in moving if each.installed.has_joined(MASTER)]
        # Without working paths, the masters would lose each other.
        problems = await self._wait_for_paths(bundles) if running else {}
        if problems:
            raise OrchestraError(
                f"the master of {abbreviate_names([each.name for each in running])} must move into the mesh, "
                f"which does not work: {next(iter(problems.values()))}"
            )
        await fleet.run_on_each(moving, lambda each: each.record_addresses(members[each.name]["address"]))
        if await readdress_masters(fleet):
            await redirect_agents(fleet, all_agents=True)

    async def _wait_for_paths(self, bundles: BundleBuilder) -> dict[str, str]:
        """Waits until the nodes are connected. Returns the problems that remain, by node."""
        members = self._members()
        now = asyncio.get_running_loop().time
        deadline = now() + min([_PATH_SECONDS, *(each.timeout_seconds for each in members)])
        has_wireguard = False
        while True:
            status = await read_status(self.fleet.cluster)
            problems = path_problems(status, [each.name for each in self._members()])
            if not problems or now() > deadline:
                return problems
            # The masters may have found more sites than the survey.
            if not has_wireguard and any(each["error"] for each in status["members"]):
                has_wireguard = True
                await self.fleet.run_on_each(
                    members, lambda each: ensure_wireguard(ProgramSupply(self.fleet, bundles, each))
                )
            for remote in members:
                if remote.name in problems:
                    remote.show_step("waits for its paths to the other sites")
            await asyncio.sleep(_POLL_SECONDS)

    async def _check_paths(self, bundles: BundleBuilder) -> bool:
        """Returns whether all nodes are connected. The hosts of the others fail, with the cause."""
        problems = await self._wait_for_paths(bundles)

        async def fail(remote: RemoteHost) -> None:
            raise OrchestraError(problems[remote.name])

        await self.fleet.run_on_each([each for each in self.fleet.working if each.name in problems], fail)
        return not problems

    async def problems_of_ready_nodes(self, ready: Sequence[RemoteHost]) -> dict[str, str]:
        """Returns why some of these hosts are not connected to the other sites, by name."""
        return path_problems(
            await read_status(self.fleet.cluster), [each.name for each in ready if each.is_member]
        )

    async def check_removable(self, remote: RemoteHost) -> None:
        """Refuses to remove the only relay between two sites."""
        pair = pair_that_needs(await read_status(self.fleet.cluster), relay=remote.name)
        if pair is not None:
            raise OrchestraError(
                f"{pair[0]} and {pair[1]} reach each other only through it: add another host with a public "
                "address first, or add --force"
            )
