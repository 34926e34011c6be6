"""Implements the subcommands of `orchestra fleet`, whose flags and help texts are in `fleet.py`.

When a step fails on a host, the error is recorded in the host's `failure`, and the command continues with the
other hosts. It reports the failed hosts at its end.
"""

import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.install.questions import confirm
from orchestra.cli.kubeconfig.renewal import KnownCluster, remove_entries, renew_entries
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.cli.verbs.fleet_setup import connect_to_fleet, load_existing_fleet, load_fleet
from orchestra.client.contexts import load_config
from orchestra.client.credentials import credentials_of_context
from orchestra.hosts.fleet import firewalls, removal, too_old
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.bundles.releases import build_of
from orchestra.hosts.fleet.cluster_client import UnlistedMachine
from orchestra.hosts.fleet.features import FleetFeatures, Restore
from orchestra.hosts.fleet.kept.store import read_remains
from orchestra.hosts.fleet.launch import Launch
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.plans import ListedMaster, is_older, target_and_port
from orchestra.hosts.fleet.programs import ProgramSupply
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.fleet.rolling_changes import RollingChanges, copy_upgrade
from orchestra.hosts.fleet.saved import SavedFleet
from orchestra.hosts.services.layout import AGENT, MASTER, ROLES
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.problems.problem import abbreviate_names

if TYPE_CHECKING:
    from orchestra.pb import core

# Yields the verified backup that the flags name, or None.
OpenBackup = Callable[[Session, SavedFleet], AbstractAsyncContextManager[Restore | None]]


def _check_no_host_failed(
    remotes: Sequence[RemoteHost], advice: str = "fix the errors above, and run this again"
) -> int:
    """Returns the exit code 0, or raises an OrchestraError that names the failed hosts."""
    if failed := [each.display_name for each in remotes if each.failure]:
        raise OrchestraError(f"not done on {', '.join(failed)}: {advice}")
    return 0


async def up(features: FleetFeatures, open_backup: OpenBackup | None, session: Session) -> int:
    """Launches a fleet, or brings it in line with its inventory."""
    saved = load_fleet(session, session.arguments)
    return await _launch(features, session, saved, session.options.masters, open_backup)


async def add(features: FleetFeatures, session: Session) -> int:
    """Installs Orchestra on more hosts, and joins them to the cluster."""
    roles = session.options.roles
    if not set(roles) <= set(ROLES):
        raise UsageError("--roles takes agent, master, or master,agent")
    saved = load_fleet(session, session.arguments, roles)
    if not saved.known or not saved.given:
        raise UsageError(
            "name the new hosts of a fleet that `orchestra fleet up` has launched from this computer"
        )
    return await _launch(features, session, saved, masters=0, are_added=True)


async def _launch(
    features: FleetFeatures,
    session: Session,
    saved: SavedFleet,
    masters: int,
    open_backup: OpenBackup | None = None,
    *,
    are_added: bool = False,
) -> int:
    """Runs `fleet up`, or with `are_added` `fleet add`.

    `masters` is the wanted number of masters. With 0, the masters are the hosts that have that role. If none
    has it, there are three masters, or one with fewer than three hosts.
    """
    options = session.options
    # A new fleet must not overwrite a context of the same name for another cluster.
    saved.check_context_is_free()
    async with (
        open_backup(session, saved) if open_backup else nullcontext() as restore,
        connect_to_fleet(session, saved, changes=not options.dry_run) as fleet,
    ):
        # A saved host may now have another address, and must keep its saved settings.
        await saved.recognize(fleet, are_added=are_added)
        bundles = BundleBuilder(options.release, say=fleet.print_line)
        launch = Launch(
            fleet,
            bundles,
            RollingChanges(fleet, options.settle),
            features,
            restore,
            wants_mirrors=options.mirrored or (restore is not None and restore.has_mirrored_volumes),
            is_dry_run=options.dry_run,
        )
        try:
            await launch.check(masters, fix=options.fix and not options.dry_run)
        except OrchestraError:
            # These hosts are not saved, so no later `fleet reset` would find their rules.
            if not options.dry_run:
                await firewalls.shut_out_departed(fleet)
            raise
        if options.dry_run:
            await launch.describe()
            return _check_no_host_failed(fleet.remotes)
        for remote in fleet.working:
            if remote.name in launch.remote_masters:
                await confirm(
                    session,
                    remote.progress,
                    f"{remote.name} is at another site than the other masters. As a master, it gets "
                    "every Secret and key of the cluster. To make it only a node, give it the role agent, or "
                    "name it after the masters and use --masters.",
                )
        # A new host that has failed is not saved, because the user may have misspelled its address.
        known = {*map(target_and_port, saved.known)}
        saved.save(
            [each.host for each in fleet.remotes if not each.failure or target_and_port(each.host) in known]
        )
        if await launch.install():
            await launch.check_hosts()
        await firewalls.shut_out_departed(fleet)
        admin_name = await saved.write_context(fleet, use=True)
        await _warn_of_unlisted_machines(fleet)
        backup_state = await fleet.cluster.backup_state() if restore else "unknown"
    context = load_config().contexts[saved.name]
    # If the fleet was reinstalled, kubeconfig files may still have the old cluster's credentials. Renew them.
    await renew_entries(
        KnownCluster(context.server.split(","), saved.name), credentials_of_context(context), session.warn
    )
    if len({build_of(each.installed.release) for each in fleet.working}) > 1:
        session.warn("warning: the hosts run different releases: run `orchestra fleet upgrade`")
    session.print_line(f"If this computer is lost, run on another: orchestra user revoke {admin_name}")
    session.print_line(f'The context "{saved.name}" is in use. Next: orchestra get nodes')
    session.print_line("For kubectl, helm and k9s: orchestra config kubeconfig")
    if backup_state == "paused":
        session.print_line(
            "Backups are paused, because this cluster was restored. `orchestra backup enable` resumes them."
        )
    elif backup_state == "off":
        session.print_line("Backups are off. Turn them on with `orchestra backup enable DESTINATION`.")
    return _check_no_host_failed(fleet.remotes)


def _unlisted_machines_text(unlisted: Mapping[str, UnlistedMachine]) -> str:
    names = [f"{name} ({each.address})" if each.address else name for name, each in unlisted.items()]
    return f"the cluster also has {abbreviate_names(names)}, which this computer's fleet does not name"


async def _warn_of_unlisted_machines(fleet: FleetOperation) -> None:
    """Warns of the cluster's machines that the command has left out, because they are not in the fleet."""
    if unlisted := await fleet.cluster.unlisted_machines():
        fleet.print_line(
            f"warning: {_unlisted_machines_text(unlisted)}: `orchestra fleet add USER@HOST...` takes them "
            "in, and `orchestra fleet remove NAME --force` removes one that is lost"
        )


async def _inspect_hosts(fleet: FleetOperation) -> None:
    """Connects to all hosts, and reads what is installed on each."""
    await fleet.inspect()
    for each in fleet.working:
        if each.has_moved:
            each.show_note(
                f"its address is no longer {each.installed.address}: `orchestra fleet up` fixes that"
            )


async def status(features: FleetFeatures, session: Session) -> int:
    """Prints a row for each host and each other machine of the cluster. Returns 1 unless all are healthy."""
    session.reject_arguments()
    saved = load_existing_fleet(session, only_reads=True)
    async with connect_to_fleet(session, saved, changes=False) as fleet:
        await _inspect_hosts(fleet)
        members = {}
        nodes = {}
        # Why nodes are not connected to the other sites, by name.
        problems = {}
        try:
            members = await fleet.cluster.get_members()
            nodes = await fleet.cluster.get_nodes()
            if features.mesh and any(each.facts.is_in_mesh for each in fleet.remotes):
                ready = [each for each in fleet.working if each.name in nodes and is_ready(nodes[each.name])]
                problems = await features.mesh(fleet).problems_of_ready_nodes(ready)
        except OrchestraError as error:
            session.warn(f"error: {error}")
    for name, problem in problems.items():
        session.warn(f"error: {name}: {problem}")
    rows = [
        _status_row(each, members.get(each.name), nodes.get(each.name), has_paths=each.name not in problems)
        for each in fleet.remotes
    ]
    for name in sorted({*members, *nodes} - {each.name for each in fleet.remotes}):
        master, agent, is_healthy = _health_cells(members.get(name), nodes.get(name), ())
        rows.append(
            ["<not in this fleet>", name, "<unknown>", master, agent, "ok" if is_healthy else "unhealthy"]
        )
    session.write(plain_table(["HOST", "NAME", "RELEASE", "MASTER", "NODE", "STATUS"], rows))
    return 0 if all(row[-1] == "ok" for row in rows) else 1


def _health_cells(
    member: ListedMaster | None, node: "core.Node | None", roles: Collection[str]
) -> tuple[str, str, bool]:
    """Returns a machine's cells MASTER and NODE, and whether it is healthy.

    `member` and `node` are None if the cluster does not know the machine in that role.
    """
    master = "Unknown" if MASTER in roles else "<none>"
    agent = "Unknown" if AGENT in roles else "<none>"
    if member is not None:
        # A master is "started" if it runs and the Raft leader reaches it. `role` is its role in Raft.
        master = member.role if member.status == "started" else member.status
    if node is not None:
        agent = "Ready" if is_ready(node) else "NotReady"
    is_master_healthy = MASTER not in roles if member is None else member.is_healthy
    is_healthy = is_master_healthy and agent in ("Ready", "<none>")
    if node is not None and node.spec.unschedulable:
        agent += ",SchedulingDisabled"
    return master, agent, is_healthy


def _status_row(
    remote: RemoteHost, member: ListedMaster | None, node: "core.Node | None", *, has_paths: bool
) -> list[str]:
    master, agent, is_healthy = _health_cells(member, node, remote.host.roles)
    # The first fault that applies is shown. An upgrade records the previous release as `fallback`, and clears
    # that once the host is healthy. So a leftover `fallback` shows that a change did not finish.
    faults = {
        "unreachable": remote.failure,
        "not installed": not remote.installed.roles,
        "address changed": remote.has_moved,
        "change interrupted": remote.installed.fallback,
        "unhealthy": not is_healthy,
        "no path": not has_paths,
    }
    state = next((name for name, applies in faults.items() if applies), "ok")
    return [remote.display_name, remote.name, remote.installed.release or "<none>", master, agent, state]


async def upgrade(features: FleetFeatures, session: Session) -> int:
    """Upgrades hosts to another release: copies it to all of them, and then restarts one at a time."""
    options = session.options
    release_by_host = dict[RemoteHost, str]()

    async def prepare(bundles: BundleBuilder, release: str, remote: RemoteHost) -> None:
        if not remote.installed.roles or not remote.installed.release:
            raise OrchestraError("it is not installed: run `orchestra fleet up`")
        if not options.to and is_older(release, remote.installed.release):
            raise OrchestraError(
                f"it runs {remote.installed.release}, and this computer the older {release}: upgrade this "
                "computer, or name the older release with --to"
            )
        supply = ProgramSupply(fleet, bundles, remote, options.dry_run)
        for ensure_program in features.programs:
            await ensure_program(supply)
        if features.mesh and remote.facts.is_in_mesh:
            await features.mesh(fleet).ensure_wireguard(supply)
        is_current = build_of(remote.installed.release) == release and not remote.installed.fallback
        copied = "" if options.dry_run else await copy_upgrade(bundles, remote)
        if options.dry_run and not is_current:
            remote.show_step(f"would go from {remote.installed.release} to {release}")
        elif options.dry_run:
            remote.show_step(f"runs {remote.installed.release} already; would look for a newer Python")
        elif copied:
            release_by_host[remote] = copied
            remote.show_step("waits for its turn")
        else:
            remote.show_step(f"runs {remote.installed.release} already")

    async with connect_to_fleet(session, load_existing_fleet(session), changes=not options.dry_run) as fleet:
        await _inspect_hosts(fleet)
        remotes = fleet.select_hosts(session.arguments)
        bundles = BundleBuilder(options.to, say=fleet.print_line)
        target_release = await bundles.release()
        await too_old.refuse_old_target(bundles)
        await too_old.refuse_running_old_hosts(fleet.working)
        stopped = list(filter(too_old.old_version, remotes))
        if stopped and not options.dry_run:
            await too_old.switch_stopped_hosts(fleet, bundles, stopped)
            _check_no_host_failed(stopped)
            fleet.print_line("To start the cluster, run: orchestra fleet up")
            return _check_no_host_failed(remotes)
        await fleet.run_on_each(remotes, partial(prepare, bundles, target_release))
        await RollingChanges(fleet, options.settle, options.drain, options.force).upgrade(release_by_host)
        if not session.arguments and len(fleet.working) == len(fleet.remotes):
            await _warn_of_unlisted_machines(fleet)
    return _check_no_host_failed(remotes, "`orchestra fleet status` shows the release of each host")


async def reboot(session: Session) -> int:
    """Reboots hosts one by one."""
    options = session.options
    if options.all == bool(session.arguments):
        raise UsageError("name the hosts to reboot, or use --all")
    async with connect_to_fleet(session, load_existing_fleet(session)) as fleet:
        await _inspect_hosts(fleet)
        too_old.refuse_old_hosts(fleet.remotes)
        remotes = fleet.select_hosts(session.arguments)
        await RollingChanges(fleet, options.settle, force=options.force).reboot(remotes)
        if options.all and len(fleet.working) == len(fleet.remotes):
            await _warn_of_unlisted_machines(fleet)
    return _check_no_host_failed(remotes)


async def remove(features: FleetFeatures, session: Session) -> int:
    """Removes hosts from the cluster one by one, and stops at the first failure."""
    if not session.arguments:
        raise UsageError("name the hosts to remove")
    options = session.options
    saved = load_existing_fleet(session)
    async with connect_to_fleet(session, saved) as fleet:
        await _inspect_hosts(fleet)
        too_old.refuse_old_hosts(fleet.remotes)
        # The list of hosts may have been lost with the machine that is removed now.
        known = {name for each in fleet.remotes for name in (each.name, each.display_name)}
        names = [name.rpartition("@")[2] for name in session.arguments]
        unlisted = {} if known.issuperset(names) else await fleet.cluster.unlisted_machines()
        listed = [name for name in names if name not in unlisted]
        remotes = fleet.select_hosts(listed) if listed else []
        if not options.force:
            _check_no_host_failed(remotes, "if a host is gone permanently, add --force")
        for name in sorted(unlisted.keys() & names):
            await removal.remove_unlisted(fleet, features, name, unlisted[name], force=options.force)
            if saved.known:
                await saved.write_context(fleet, use=False)
        # Unreachable hosts come first.
        for remote in sorted(remotes, key=lambda each: not each.failure):
            is_unreachable = bool(remote.failure)
            # Clear the failure, or the removal's steps would skip the host.
            remote.failure = ""
            work = partial(
                removal.remove,
                fleet,
                features,
                is_away=is_unreachable,
                force=options.force,
                delete_data=options.delete_data,
            )
            if not await fleet.run_on(remote, work):
                break
            fleet.remotes.remove(remote)
            # Update the saved host list and the context's master addresses, if this computer has them.
            if saved.known:
                saved.save([each.host for each in fleet.remotes])
                # Uninstalling this machine itself has removed the context, which still has a use.
                await saved.write_context(fleet, use=remote.host.is_local)
        await firewalls.shut_out_departed(fleet)
    return _check_no_host_failed(remotes)


async def reset(features: FleetFeatures, session: Session) -> int:
    """Uninstalls Orchestra on all hosts, after the user has confirmed it."""
    session.reject_arguments()
    options = session.options
    saved = load_existing_fleet(session)
    if not options.yes:
        hosts = ", ".join(host.target for host in saved.hosts)
        lost = "objects and volumes" if options.delete_data else "objects"
        session.warn(f'This ends the cluster "{saved.name}" on {hosts}, and deletes all its {lost}.')
        if not is_terminal(descriptor=0):
            raise UsageError("add --yes to go on")
        session.warn("Type its name to go on:")
        if (await in_daemon_thread(sys.stdin.readline)).strip() != saved.name:
            raise OrchestraError("nothing is changed")
    async with connect_to_fleet(session, saved) as fleet:
        await _inspect_hosts(fleet)
        await _check_fleet_covers_cluster(fleet, force=options.force)
        remains = (
            None
            if options.delete_data
            else await read_remains(fleet.cluster, features.data_owner, fleet.print_line)
        )
        uninstall = partial(removal.uninstall, delete_data=options.delete_data, remains=remains)
        await fleet.run_on_each(fleet.remotes, removal.stop_agent_and_pods)
        await fleet.run_on_each(fleet.remotes, uninstall)
        # Only the failed hosts stay saved. If there are none, `save` deletes the fleet and its context.
        if saved.known:
            saved.save([each.host for each in fleet.remotes if each.failure])
        if saved.known and saved.name not in load_config().contexts:
            # All hosts were uninstalled, so the cluster's entries are removed from the kubeconfig files too.
            remove_entries(KnownCluster((), saved.name), session.warn)
    return _check_no_host_failed(fleet.remotes)


async def _check_fleet_covers_cluster(fleet: FleetOperation, *, force: bool) -> None:
    """Refuses to uninstall only a part of a cluster, unless `force` is set."""
    if not any(each.installed.roles for each in fleet.working):
        return
    try:
        unlisted = await fleet.cluster.unlisted_machines()
    except OrchestraError as error:
        fleet.print_line(f"warning: the cluster may have more machines, on which Orchestra stays: {error}")
        return
    if unlisted and not force:
        raise OrchestraError(
            f"nothing is changed, because {_unlisted_machines_text(unlisted)}: take them in with "
            "`orchestra fleet add`, or add --force to leave Orchestra on them"
        )
    if unlisted:
        fleet.print_line(f"warning: Orchestra stays on {abbreviate_names(list(unlisted))}")
