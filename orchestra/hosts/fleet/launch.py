"""Makes hosts what the inventory says: checks them, installs Orchestra, and lets them join."""

import json
from collections.abc import Collection, Sequence
from dataclasses import field, replace
from functools import partial

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.hosts.fleet import checks, plans
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.maker import Bundles
from orchestra.hosts.fleet.changes import Changes, bring
from orchestra.hosts.fleet.labels import label_patch, restricted_labels
from orchestra.hosts.fleet.moves import move_masters, point_agents
from orchestra.hosts.fleet.operation import Operation
from orchestra.hosts.fleet.plans import Settings
from orchestra.hosts.fleet.proxies import bring_haproxy
from orchestra.hosts.fleet.remote import Remote
from orchestra.hosts.fleet.restoring import Restore
from orchestra.hosts.fleet.ssh.shell import CommandFailed
from orchestra.hosts.services.layout import AGENT, MASTER, ROLES
from orchestra.objects.findings.finding import Finding, some
from orchestra.pb import core


@dataclass
class Launch:
    """Brings a fleet up: checks the hosts, installs what is missing, and applies changed settings.

    Each step starts from what it finds on the hosts, so a second run finishes an interrupted one.
    """

    fleet: Operation
    bundles: Bundles
    changes: Changes
    # The backup that a new cluster begins from.
    restore: Restore | None = None
    # The keys of the hosts that this command has read from an inventory file. Only those lose restricted
    # labels: a computer that has taken a host over by its address does not know them.
    in_file: Collection[tuple[str, int]] = ()
    _said: set[str] = field(default_factory=set)

    async def check(self, masters: int, *, fix: bool) -> None:
        """Examines the hosts and assigns their roles. Raises: OrchestraError unless the launch can begin."""
        fleet = self.fleet
        await fleet.each([each for each in fleet.remotes if not each.facts.hostname], Remote.survey)
        joined = [each.label for each in fleet.remotes if each.installed.roles]
        if joined and not fleet.control.masters():
            advice = "name them too, or begin anew with `orchestra fleet reset`"
            if len(fleet.working) < len(fleet.remotes):
                advice = "if they have new addresses, name them by these"
            raise OrchestraError(
                f"the masters of {some(joined)} are not among the hosts that answer: {advice}"
            )
        if self.restore is not None:
            await self.restore.check(fleet)
        roles = plans.assign_roles([each.host.roles for each in fleet.remotes], masters)
        for each, own in zip(fleet.remotes, roles, strict=True):
            each.host = replace(each.host, roles=own)
        found = await self._examine()
        if fix and any(finding.fix for own in found.values() for finding in own):
            await self._fix(found)
            found = await self._examine()
        await fleet.each(found, lambda each: _report(each, found[each]))
        # A host that does not answer may be the master of a cluster that exists.
        if not fleet.control.masters() and len(fleet.working) < len(fleet.remotes):
            raise OrchestraError("nothing is installed until every host of a new cluster passes its checks")

    async def _examine(self) -> dict[Remote, list[Finding]]:
        remotes = self.fleet.working
        candidates = [
            checks.Candidate(
                each.shell,
                each.facts,
                each.name,
                each.address,
                each.host.roles,
                frozenset(each.installed.roles),
            )
            for each in remotes
        ]
        return dict(zip(remotes, await checks.examine(candidates), strict=True))

    async def _fix(self, found: dict[Remote, list[Finding]]) -> None:
        serving = []

        async def mend(remote: Remote) -> None:
            fixed = [finding for finding in found[remote] if finding.fix and await _fix(remote, finding)]
            if any(finding.needs_reboot for finding in fixed):
                if remote.installed.roles:
                    serving.append(remote)
                else:
                    await remote.reboot()

        await self.fleet.each(found, mend)
        await self.changes.reboot(serving)
        await self.fleet.survey()

    async def describe(self) -> None:
        """Says what `install` would do."""
        release = await self.bundles.release()
        try:
            nodes = await self._nodes()
        except OrchestraError:
            # No master runs yet, so all restricted labels count as missing.
            nodes = {}

        async def say(remote: Remote) -> None:
            steps = [] if remote.installed.release else [f"install {release}"]
            steps += [f"make it the {role} {remote.name}" for role in _missing(remote)]
            steps += [f"move its master to {remote.address}"] * remote.has_moved
            steps += [f"restart its {role} with new settings" for role in _outdated(remote)]
            steps += [f"start its {role}" for role in await _stopped(remote)]
            if self._label_patch(remote, nodes.get(remote.name, core.Node())):
                steps.append("label its node")
            await bring_haproxy(self.bundles, remote, dry_run=True)
            remote.step(f"would {', '.join(steps)}" if steps else "unchanged")

        await self.fleet.each(self.fleet.remotes, say)

    async def install(self) -> None:
        """Installs Orchestra on the hosts, lets them join the cluster, and applies changed settings.

        Masters join one at a time, as Raft requires, and agents all at once.

        Raises: OrchestraError.
        """
        fleet = self.fleet
        is_new = not fleet.control.masters()
        await fleet.each(fleet.remotes, self._prepare)
        have_moved = await move_masters(fleet)
        await point_agents(fleet, all_of_them=have_moved)
        masters = [each for each in fleet.remotes if MASTER in _missing(each)]
        if is_new and not await fleet.one(masters.pop(0), self._found):
            raise OrchestraError("no master runs: mend what is named above, and run this again")
        for master in masters:
            await fleet.one(master, partial(self._join, MASTER))
        await fleet.each(
            [each for each in fleet.working if AGENT in _missing(each)], partial(self._join, AGENT)
        )
        for remote in await fleet.in_turn(each for each in fleet.working if _outdated(each)):
            if not await fleet.one(remote, partial(self.changes.apply, settings=_outdated(remote))):
                return
        if self.restore is not None:
            await self.restore.finish(fleet)
        await fleet.each(fleet.remotes, self._finish)

    async def _nodes(self) -> dict[str, core.Node]:
        return {node.metadata.name: node for node in await self.fleet.control.objects("nodes")}

    def _label_patch(self, remote: Remote, node: core.Node) -> dict[str, object] | None:
        if AGENT not in remote.host.roles:
            return None
        return label_patch(remote.host, node, prune=plans.key_of(remote.host) in self.in_file)

    async def _label_node(self, remote: Remote) -> None:
        """Sets the inventory's restricted labels, with the rights of an administrator."""
        if not restricted_labels(remote.host) and plans.key_of(remote.host) not in self.in_file:
            return
        control = self.fleet.control
        node = await control.node(remote.name)
        if node is not None and (patch := self._label_patch(remote, node)):
            await control.ask("patch", "node", remote.name, "--type=merge", f"--patch={json.dumps(patch)}")

    async def _prepare(self, remote: Remote) -> None:
        if not remote.installed.release or not any(map(remote.installed.has_joined, ROLES)):
            release = await bring(self.bundles, remote)
            await releases.switch(remote.shell, release)
            remote.installed = replace(remote.installed, release=release)
            remote.step("waits for its turn")
        await bring_haproxy(self.bundles, remote)
        if MASTER in await _stopped(remote) and not remote.has_moved:
            await self._start(remote, MASTER, remote.wanted(MASTER))

    async def _start(self, remote: Remote, role: str, settings: Settings) -> None:
        remote.step(f"starting its {role}")
        await remote.configure(role, settings)
        if (how := await remote.restart(role)) not in self._said:
            self._said.add(how)
            remote.note(how)

    async def _found(self, remote: Remote) -> None:
        if self.restore is not None:
            await self.restore.make_store(remote)
        await self._start(remote, MASTER, remote.wanted(MASTER))
        await self.fleet.control.until_in_cluster(remote.name, MASTER)

    async def _join(self, role: str, remote: Remote) -> None:
        control = self.fleet.control
        settings = remote.wanted(role)
        if role not in remote.installed.settings:
            await self._free_name(remote.name, role)
        string = await control.ask(
            "token", "create", f"--role={role}", "--uses=1", "--ttl=1h", f"--description={remote.name}"
        )
        await self._start(remote, role, {**settings, "join": string.strip()})
        await control.until_in_cluster(remote.name, role)
        if role == AGENT and self.restore is not None:
            await control.until_connected(remote.name)
        await remote.configure(role, settings)

    async def _free_name(self, name: str, role: str) -> None:
        """Frees a name that a stopped master or node still has, so that a reinstalled host can join.

        Raises: OrchestraError if a running one has the name.
        """
        control = self.fleet.control
        known = (await control.members()).get(name) if role == MASTER else await control.node(name)
        if known is None:
            return
        if known.is_healthy if isinstance(known, plans.Member) else await control.is_connected(name):
            raise OrchestraError(
                f"a running {role} of the cluster is named {name}: give this host another name"
            )
        await control.forget(name, role)

    async def _finish(self, remote: Remote) -> None:
        for role in remote.installed.roles:
            await self.fleet.control.until_in_cluster(remote.name, role)
        if AGENT in remote.installed.roles:
            await self._label_node(remote)
        remote.step(f"ready: {' and '.join(remote.installed.roles)}, {remote.installed.release}")


async def _fix(remote: Remote, finding: Finding) -> bool:
    """Runs a finding's fix on a host, and returns whether it worked.

    A failure is only a warning: the next check decides whether the host can do without the fix.
    """
    remote.note(f"fixing: {finding.problem}")
    try:
        await remote.shell.run(finding.fix, seconds=remote.seconds)
    except CommandFailed as error:
        remote.note(f"warning: that failed: {error}")
        return False
    return True


async def _report(remote: Remote, findings: Sequence[Finding]) -> None:
    faults = []
    for finding in findings:
        text = str(finding) + " (--fix does that)" * bool(finding.fix)
        # A host that serves already is not given up for, say, a disk that has filled since.
        if finding.is_fatal and _missing(remote):
            faults.append(text)
        else:
            remote.note(f"warning: {text}")
    if why := plans.why_unchangeable(remote.host, remote.installed):
        faults.append(f"{why}: take it out with `orchestra fleet remove`, and add it again")
    if faults:
        raise OrchestraError("\nerror: ".join(faults))


def _missing(remote: Remote) -> list[str]:
    return [role for role in ROLES if role in remote.host.roles and not remote.installed.has_joined(role)]


def _outdated(remote: Remote) -> dict[str, Settings]:
    installed = remote.installed
    wanted = {role: remote.wanted(role) for role in ROLES if installed.has_joined(role)}
    return {
        role: new for role, new in wanted.items() if installed.fallback or new != installed.settings[role]
    }


async def _stopped(remote: Remote) -> list[str]:
    return [role for role in ROLES if remote.installed.has_joined(role) and not await remote.pid(role)]
