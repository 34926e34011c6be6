"""Implements `orchestra fleet up` and `fleet add`: checks hosts, installs Orchestra, and joins them."""

import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, partial

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet import firewalls, plans, preflight, too_old
from orchestra.hosts.fleet.address_changes import readdress_masters, redirect_agents
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.features import FleetFeatures, Mesh, Restore, Survey
from orchestra.hosts.fleet.final_check import check_host
from orchestra.hosts.fleet.kept.volumes import adopt_kept_volumes
from orchestra.hosts.fleet.labels import label_patch, restricted_labels
from orchestra.hosts.fleet.master_files import ensure_master_files
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.plans import PUBLIC_ADDRESS, Settings
from orchestra.hosts.fleet.programs import ProgramSupply
from orchestra.hosts.fleet.remote import RemoteHost, settings_path
from orchestra.hosts.fleet.rolling_changes import RollingChanges, copy_release
from orchestra.hosts.fleet.service_environment import keep_environment
from orchestra.hosts.fleet.ssh.shell import CommandFailed
from orchestra.hosts.services.layout import AGENT, MASTER, ROLES
from orchestra.objects.nodes import CONTROL_PLANE_LABEL, CONTROL_PLANE_LABEL_ADDED, is_marked_as_master
from orchestra.objects.problems.problem import Problem, abbreviate_names
from orchestra.pb import core


@dataclass
class Launch:
    """Brings a fleet up: checks the hosts, installs what is missing, and applies changed settings.

    Each step starts from what it finds on the hosts, so a second run finishes an interrupted one.
    """

    fleet: FleetOperation
    bundles: BundleBuilder
    changes: RollingChanges
    features: FleetFeatures
    # The backup from which a new cluster is restored, if there is one.
    restore: Restore | None = None
    # Asks the user whether to run a problem's automatic fix. None means that nobody can be asked.
    ask_to_fix: Callable[[Problem], Awaitable[bool]] | None = None
    # The flag that makes the command run all fixes, for messages.
    fix_flag: str = "--fix"
    # Whether to check the hosts for mirrored volumes, even if none of them has such a volume yet.
    wants_mirrors: bool = False
    # Whether the checks must leave even the firewalls that the fleet manages as they are.
    is_dry_run: bool = False
    # The notes about the hosts' init systems that have been printed, so that none is printed twice.
    _shown_init_notes: set[str] = field(default_factory=set)
    # What the checks have found out about the hosts' sites.
    _survey: Survey = field(default_factory=lambda: Survey({}))

    async def check(self, masters: int, *, fix: bool) -> None:
        """Examines the hosts and assigns their roles.

        `masters` is the number of masters to have, or 0 for the default. With `fix`, it also repairs the
        problems that have an automatic fix.

        Raises: OrchestraError unless the launch can begin.
        """
        fleet = self.fleet
        # Skip the hosts that have been inspected already.
        await fleet.run_on_each(
            [each for each in fleet.remotes if not each.facts.hostname], RemoteHost.inspect
        )
        too_old.refuse_old_hosts(fleet.remotes)
        if not all(each.installed.roles for each in fleet.working):
            await too_old.refuse_old_target(self.bundles)
        installed_hosts = [each.display_name for each in fleet.remotes if each.installed.roles]
        if installed_hosts and not fleet.cluster.master_hosts():
            advice = "name them too, or start over with `orchestra fleet reset`"
            if len(fleet.working) < len(fleet.remotes):
                advice = "if they have new addresses, name them by these"
            raise OrchestraError(
                f"the masters of {abbreviate_names(installed_hosts)} are not among the hosts that answer: "
                f"{advice}"
            )
        if self.restore is not None:
            # Raises if the hosts already have a cluster, unless that comes from an interrupted restore.
            await self.restore.check(fleet)
        roles = plans.assign_roles([each.host.roles for each in fleet.remotes], masters)
        for each, host_roles in zip(fleet.remotes, roles, strict=True):
            each.host = replace(each.host, roles=host_roles)
        await self.check_machines(fix=fix)
        # No master was found, but a failed host may have one. Going on could then create a second cluster.
        if not fleet.cluster.master_hosts() and len(fleet.working) < len(fleet.remotes):
            raise OrchestraError("nothing is installed until every host of a new cluster passes its checks")

    async def check_machines(self, *, fix: bool) -> bool:
        """Prints the problems of the hosts, which have their roles. A host with a fatal problem fails.

        First it runs the automatic fixes: all of them with `fix`, and otherwise those that the user agrees
        to. Returns whether it has run any.
        """
        problems_by_host = await self._examine()
        to_fix = {
            remote: [each for each in problems if each.fix and (fix or await self._user_agrees(each))]
            for remote, problems in problems_by_host.items()
        }
        has_fixes = any(to_fix.values())
        if has_fixes:
            await self._apply_fixes(to_fix)
            problems_by_host = await self._examine()
        # After a fix has run, the advice to run it would not help.
        advice = "" if fix or has_fixes else f" ({self.fix_flag} does that)"
        await self.fleet.run_on_each(
            problems_by_host, lambda each: _report_problems(each, problems_by_host[each], advice)
        )
        return has_fixes

    @property
    def remote_masters(self) -> Sequence[str]:
        """After `check`, the names of the hosts that would become masters at another site."""
        return self._survey.remote_masters

    @cached_property
    def _mesh(self) -> Mesh | None:
        return self.features.mesh(self.fleet) if self.features.mesh else None

    async def _user_agrees(self, problem: Problem) -> bool:
        return self.ask_to_fix is not None and await self.ask_to_fix(problem)

    async def _examine(self) -> dict[RemoteHost, list[Problem]]:
        """Updates the firewalls that the fleet manages, and returns the problems of each working host."""
        remotes = self.fleet.working
        if self._mesh:
            self._survey = await self._mesh.survey()
        candidates = [
            preflight.CandidateHost(
                shell=each.shell,
                entry=each.host,
                facts=each.facts,
                name=each.name,
                address=each.own_address,
                roles=each.host.roles,
                installed=frozenset(each.installed.roles),
                place=each.place,
                public_host=each.public_host or each.place.detected_address,
                has_managed_firewall=bool(each.firewall_record),
            )
            for each in remotes
        ]
        if not self.is_dry_run:
            examined = (each.examined for each in candidates)
            await firewalls.admit_hosts(self.fleet, dict(zip(remotes, examined, strict=True)))
        found = await preflight.examine_hosts(
            candidates, self.features.mirror_problems, wants_mirrors=self.wants_mirrors
        )
        return {
            remote: [*self._survey.problems.get(remote, ()), *problems]
            for remote, problems in zip(remotes, found, strict=True)
        }

    async def _apply_fixes(self, problems_by_host: dict[RemoteHost, list[Problem]]) -> None:
        """Runs the automatic fixes of the problems, and reboots the hosts on which a fix needs that."""
        # Hosts that are already in the cluster reboot afterwards, one at a time.
        to_reboot = []

        async def fix_host(remote: RemoteHost) -> None:
            fixed = [problem for problem in problems_by_host[remote] if await _run_fix(remote, problem)]
            # The machine that runs this command is not rebooted. The next check tells the user to do that.
            if any(problem.needs_reboot for problem in fixed) and not remote.host.is_local:
                if remote.installed.roles:
                    to_reboot.append(remote)
                else:
                    await remote.reboot()

        await self.fleet.run_on_each(problems_by_host, fix_host)
        await self.changes.reboot(to_reboot)
        # Read `facts` and `installed` again, since the fixes have changed the hosts.
        await self.fleet.inspect()

    async def describe(self) -> None:
        """Prints what `install` would do, for --dry-run."""
        release = await self.bundles.release()
        try:
            nodes = await self.fleet.cluster.get_nodes()
        except OrchestraError:
            # No master runs yet, so all restricted labels count as missing.
            nodes = {}

        async def describe_host(remote: RemoteHost) -> None:
            remote.installed = replace(remote.installed, detected_address=remote.place.detected_address)
            steps = [] if remote.installed.release else [f"install {release}"]
            steps += [f"make it the {role} {remote.name}" for role in _missing_roles(remote)]
            if remote.has_moved:
                steps.append(f"move its master to {remote.address}")
            steps += [f"restart its {role} with new settings" for role in _outdated_settings(remote)]
            steps += [f"start its {role}" for role in await _stopped_roles(remote)]
            if self._label_patch(remote, nodes.get(remote.name, core.Node())):
                steps.append("label its node")
            supply = await self._ensure_programs(remote, is_dry_run=True)
            if self._mesh and self._survey.needs_mesh:
                await self._mesh.ensure_wireguard(supply)
            remote.show_step(f"would {', '.join(steps)}" if steps else "unchanged")

        await self.fleet.run_on_each(self.fleet.remotes, describe_host)

    async def install(self) -> bool:
        """Installs Orchestra on the hosts, lets them join the cluster, and applies changed settings.

        Returns False if it has stopped at a host that is not healthy with its new settings.

        Masters join one at a time, as Raft requires, and agents all at once. If the hosts are at several
        sites, the agents come before all masters but the first.

        Raises: OrchestraError.
        """
        fleet = self.fleet
        is_new = not fleet.cluster.master_hosts()
        await fleet.run_on_each(fleet.remotes, self.prepare)
        mesh = self._mesh
        # If DHCP has given masters new addresses, repair that first: all later steps need a Raft quorum.
        have_moved = await readdress_masters(fleet)
        if mesh:
            await mesh.readmit_agents()
        # Restart agents with the masters' current addresses. If no master has just moved, this restarts only
        # the agents that are stopped or not Ready, since they may have been offline during an earlier move.
        members = [each for each in fleet.working if each.facts.is_in_mesh]
        await redirect_agents(fleet, all_agents=have_moved)
        if mesh:
            await mesh.explain_failures(members)
        masters = [each for each in fleet.remotes if MASTER in _missing_roles(each)]
        if is_new:
            # The first master should be one that the other sites reach without the mesh.
            masters.sort(key=lambda each: (not each.place.master_address, not each.place.is_hub))
        if is_new and not await fleet.run_on(masters.pop(0), self._bootstrap):
            raise OrchestraError("no master runs: fix the errors above, and run this again")
        if mesh and self._survey.may_need_mesh and not await self._connect_sites(mesh) and masters:
            raise OrchestraError(
                "no master is added until the sites are connected: fix the errors above, and run this again"
            )
        for master in masters:
            await fleet.run_on(master, partial(self._join, MASTER))
        await fleet.run_on_each(
            [each for each in fleet.working if AGENT in _missing_roles(each)], partial(self._join, AGENT)
        )
        for remote in await fleet.in_restart_order(
            each for each in fleet.working if _outdated_settings(each)
        ):
            if not await fleet.run_on(
                remote, partial(self.changes.apply, settings=_outdated_settings(remote))
            ):
                return False
        if self.restore is not None:
            # Removes the backup's nodes that are not among the hosts, and restores the persistent volumes.
            await self.restore.finish(fleet)
        await fleet.run_on_each(fleet.remotes, self._finish)
        return True

    async def _connect_sites(self, mesh: Mesh) -> bool:
        """Joins the agents, which run the mesh between the sites. Returns whether all its paths work."""
        fleet = self.fleet
        # An invitation has to list the public addresses of the running nodes.
        for remote in fleet.working:
            settings = _outdated_settings(remote).get(AGENT)
            if settings and settings.get(PUBLIC_ADDRESS) != remote.installed.settings[AGENT].get(
                PUBLIC_ADDRESS
            ):
                await fleet.run_on(remote, partial(self.changes.apply, settings={AGENT: settings}))
        new_agents = [each for each in fleet.working if AGENT in _missing_roles(each)]
        return await mesh.connect(new_agents, partial(self._join, AGENT), self.bundles)

    def _label_patch(self, remote: RemoteHost, node: core.Node) -> dict[str, object] | None:
        """Returns the merge patch for a node's restricted labels, or None if they need no change.

        Only an inventory file removes labels, because the user need not repeat them on the command line.
        """
        if AGENT not in remote.host.roles:
            return None
        return label_patch(remote.host, node, prune=remote.is_from_inventory)

    async def _label_node(self, remote: RemoteHost) -> None:
        """Brings the restricted labels of a host's node in line with the inventory."""
        if not restricted_labels(remote.host) and not remote.is_from_inventory:
            return
        cluster = self.fleet.cluster
        node = await cluster.get_node(remote.name)
        patch = None if node is None else self._label_patch(remote, node)
        if patch:
            await cluster.run("patch", "node", remote.name, "--type=merge", f"--patch={json.dumps(patch)}")

    async def _label_as_master(self, remote: RemoteHost) -> None:
        """Gives a master's node the control plane's label, once.

        The masters do that themselves only for an agent that connects after its master has joined, and not
        through NAT.
        """
        node = await self.fleet.cluster.get_node(remote.name)
        if node is not None and not is_marked_as_master(node):
            metadata = {
                "labels": {CONTROL_PLANE_LABEL: ""},
                "annotations": {CONTROL_PLANE_LABEL_ADDED: "true"},
            }
            patch = json.dumps({"metadata": metadata})
            await self.fleet.cluster.run("patch", "node", remote.name, "--type=merge", f"--patch={patch}")

    async def _ensure_programs(self, remote: RemoteHost, *, is_dry_run: bool = False) -> ProgramSupply:
        restores = self.restore is not None and self.restore.needs_restic
        supply = ProgramSupply(self.fleet, self.bundles, remote, is_dry_run, restores)
        for ensure_program in self.features.programs:
            await ensure_program(supply)
        return supply

    async def prepare(self, remote: RemoteHost) -> None:
        """Installs a release on a new host, and starts a stopped master.

        It also installs the features' programs and, if needed, wireguard-go and the master's files.
        """
        if not remote.installed.release or not any(map(remote.installed.has_joined, ROLES)):
            release = await copy_release(self.bundles, remote)
            await releases.switch(remote.shell, release)
            remote.installed = replace(remote.installed, release=release)
            # The host joins later, in `install`. Until then, this is its progress line.
            if len(self.fleet.remotes) > 1:
                remote.show_step("waits for its turn")
        master_flags = next((each.host.master for each in self.fleet.remotes if each.host.master), {})
        # Services that have yet to be set up will start with the new variables.
        if await keep_environment(remote, master_flags) and remote.installed.roles:
            remote.has_new_variables = True
        supply = await self._ensure_programs(remote)
        await ensure_master_files(remote, self.fleet.working)
        if self._mesh and (self._survey.needs_mesh or remote.facts.is_in_mesh):
            await self._mesh.ensure_wireguard(supply)
        for role, settings in remote.installed.settings.items():
            await remote.record_settings(role, settings)
        await remote.record_addresses()
        if MASTER in await _stopped_roles(remote) and not remote.has_moved:
            await self.start(remote, MASTER, remote.desired_settings(MASTER))

    async def start(self, remote: RemoteHost, role: str, settings: Settings) -> None:
        """Writes a role's settings, and starts or restarts its service."""
        remote.show_step(f"starting its {role}")
        await remote.configure(role, settings)
        init_note = await remote.restart(role)
        # If nothing starts the service at boot, `check_hosts` names that limitation.
        if remote.facts.starts_services and init_note not in self._shown_init_notes:
            self._shown_init_notes.add(init_note)
            remote.show_note(init_note)

    async def _bootstrap(self, remote: RemoteHost) -> None:
        """Starts the first master of a new cluster."""
        if self.restore is not None:
            await self.restore.restore_data_dir(remote)
        await self.start(remote, MASTER, remote.desired_settings(MASTER))
        await self.fleet.cluster.wait_until_in_cluster(remote.name, MASTER)

    async def _join(self, role: str, remote: RemoteHost) -> None:
        """Starts a role with a single-use join string, and afterwards removes that from its settings."""
        cluster = self.fleet.cluster
        settings = remote.desired_settings(role)
        is_first_attempt = role not in remote.installed.settings
        if is_first_attempt:
            await self._free_name(remote.name, role)
        join_string = await cluster.run(
            "token", "create", f"--role={role}", "--uses=1", "--ttl=1h", f"--description={remote.name}"
        )
        await self.start(remote, role, {**settings, "join": join_string.strip()})
        await cluster.wait_until_in_cluster(remote.name, role)
        if role == AGENT and self.restore is not None:
            # The restored Node may still say Ready from the time of the backup. Wait until the agent answers.
            await cluster.wait_until_connected(remote.name)
        await remote.configure(role, settings)

    async def _free_name(self, name: str, role: str) -> None:
        """Frees a name that a stopped master or node still has, so that a reinstalled host can join.

        Raises: OrchestraError if a running master or node has the name.
        """
        cluster = self.fleet.cluster
        if role == MASTER:
            member = (await cluster.get_members()).get(name)
            if member is None:
                return
            is_running = member.is_healthy
        else:
            if await cluster.get_node(name) is None:
                return
            is_running = await cluster.is_connected(name)
        if is_running:
            raise OrchestraError(
                f"a running {role} of the cluster is named {name}: give this host another name"
            )
        await cluster.remove_from_cluster(name, role)

    async def _finish(self, remote: RemoteHost) -> None:
        for role in remote.installed.roles:
            await self.fleet.cluster.wait_until_in_cluster(remote.name, role)
        if AGENT in remote.installed.roles:
            await self._label_node(remote)
            if self._survey.may_need_mesh and MASTER in remote.installed.roles:
                await self._label_as_master(remote)
            await adopt_kept_volumes(self.fleet.cluster, remote, self.features.data_owner)

    async def check_hosts(self) -> None:
        """Runs test pods on the hosts, and says of each that it is ready, or what it cannot do."""
        await self.fleet.run_on_each(self.fleet.remotes, partial(check_host, self.fleet.cluster))


async def _run_fix(remote: RemoteHost, problem: Problem) -> bool:
    """Runs the shell script `problem.fix` on a host, and returns whether it worked.

    A failure is only a warning: the next check decides whether the host can do without the fix.
    """
    remote.show_note(f"fixing: {problem.cause}")
    try:
        await remote.shell.run(problem.fix, seconds=remote.timeout_seconds)
    except CommandFailed as error:
        remote.show_note(f"warning: that failed: {error}")
        return False
    return True


async def _report_problems(remote: RemoteHost, problems: Sequence[Problem], fix_advice: str) -> None:
    """Prints a host's warnings, and raises OrchestraError with the problems that prevent its launch.

    `fix_advice` is appended to each problem that has an automatic fix.
    """
    faults = []
    for problem in problems:
        text = f"{problem}{fix_advice}" if problem.fix else str(problem)
        # On a host that has already joined in all its roles, even a fatal problem, such as a full disk, is
        # only a warning.
        if problem.is_fatal and _missing_roles(remote):
            faults.append(text)
        else:
            remote.show_note(f"warning: {text}")
    # Some differences from the inventory, such as another name, cannot be applied to an installed host.
    if why := plans.why_unchangeable(remote.host, remote.installed):
        if remote.host.is_local:
            faults.append(f"{why}: to change that, run `orchestra uninstall` first")
        else:
            faults.append(f"{why}: take it out with `orchestra fleet remove`, and add it again")
    for role in remote.installed.roles:
        edited = remote.edits_of(role)
        if conflicts := remote.conflicting_edits(role):
            faults.append(
                f"{settings_path(role)} was edited, and the inventory has another value for "
                f"{', '.join(conflicts)}: make them agree, or delete the flag in one of the two"
            )
        elif edited and (remote.is_from_inventory or not remote.host.is_local):
            remote.show_note(f"keeps your edits of {settings_path(role)}: {', '.join(edited)}")
    if faults:
        raise OrchestraError("\nerror: ".join(faults))


def _missing_roles(remote: RemoteHost) -> list[str]:
    """Returns the roles that a host should have, and in which it has not joined the cluster yet."""
    return [role for role in ROLES if role in remote.host.roles and not remote.installed.has_joined(role)]


def _outdated_settings(remote: RemoteHost) -> dict[str, Settings]:
    """Returns the new settings of each role that needs a restart, by role.

    That is a role whose settings have changed, or any role if the host has new variables or its last change
    was interrupted.
    """
    installed = remote.installed
    restarts_all = bool(installed.fallback) or remote.has_new_variables
    wanted = {role: remote.desired_settings(role) for role in ROLES if installed.has_joined(role)}
    return {role: new for role, new in wanted.items() if restarts_all or new != installed.settings[role]}


async def _stopped_roles(remote: RemoteHost) -> list[str]:
    """Returns the roles in which a host has joined the cluster, but whose process does not run."""
    return [role for role in ROLES if remote.installed.has_joined(role) and not await remote.pid(role)]
