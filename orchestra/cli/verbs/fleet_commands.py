"""What the subcommands of `orchestra fleet` do."""

import shlex
import sys
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.kubeconfig.renewal import KnownCluster, remove_entries, renew_entries
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.cli.verbs.fleets import backup_to_restore, operation, saved_fleet
from orchestra.client.contexts import load_config
from orchestra.client.credentials import of_context
from orchestra.hosts.fleet import removal
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.cluster_client import UnlistedMachine
from orchestra.hosts.fleet.haproxy import ensure_haproxy
from orchestra.hosts.fleet.launch import Launch
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.plans import ListedMaster, is_older, target_and_port
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.fleet.rolling_changes import RollingChanges, copy_release
from orchestra.hosts.fleet.saved import SavedFleet
from orchestra.hosts.services.layout import AGENT, MASTER, ROLES
from orchestra.objects.findings.finding import some
from orchestra.objects.pods.readiness import is_ready

if TYPE_CHECKING:
    from orchestra.pb import core


def _saved(session: Session, words: Sequence[str] = ()) -> SavedFleet:
    saved = saved_fleet(session, words)
    saved.check_is_same()
    return saved


def _ended(
    remotes: Sequence[RemoteHost], advice: str = "mend what is named above, and run this again"
) -> int:
    if failed := [each.display_name for each in remotes if each.failure]:
        raise OrchestraError(f"not done on {', '.join(failed)}: {advice}")
    return 0


async def up(session: Session) -> int:
    """Launches a fleet, or brings it in line with its inventory."""
    return await _launch(session, saved_fleet(session, session.words), session.options.masters)


async def add(session: Session) -> int:
    """Launches more hosts."""
    roles = session.options.roles
    if not set(roles) <= set(ROLES):
        raise UsageError("--roles takes agent, master, or master,agent")
    saved = saved_fleet(session, session.words, roles)
    if not saved.known or not saved.given:
        raise UsageError(
            "name the new hosts of a fleet that `orchestra fleet up` has launched from this computer"
        )
    return await _launch(session, saved, 0, are_added=True)


async def _launch(session: Session, saved: SavedFleet, masters: int, *, are_added: bool = False) -> int:
    options = session.options
    saved.check_context_is_free()
    async with (
        backup_to_restore(session) as restore,
        operation(session, saved, changes=not options.dry_run) as fleet,
    ):
        await saved.recognize(fleet, are_added=are_added)
        bundles = BundleBuilder(options.release, say=fleet.print_line)
        in_file = {*map(target_and_port, saved.given)} if options.filename else set()
        launch = Launch(fleet, bundles, RollingChanges(fleet, options.settle), restore, in_file)
        await launch.check(masters, fix=options.fix and not options.dry_run)
        if options.dry_run:
            await launch.describe()
            return _ended(fleet.remotes)
        # A misspelt host must not stay in the fleet.
        known = {*map(target_and_port, saved.known)}
        saved.save(
            [each.host for each in fleet.remotes if not each.failure or target_and_port(each.host) in known]
        )
        await launch.install()
        user = await saved.write_context(fleet, use=True)
        await _tell_others(fleet)
    context = load_config().contexts[saved.name]
    await renew_entries(
        KnownCluster(context.server.split(","), saved.name), of_context(context), session.warn
    )
    if len({each.installed.release for each in fleet.working}) > 1:
        session.warn("warning: the hosts run different releases: run `orchestra fleet upgrade`")
    session.say(f"If this computer is lost, run on another: orchestra user revoke {user}")
    session.say(f'The context "{saved.name}" is in use. Next: orchestra get nodes')
    session.say("For kubectl, helm and k9s: orchestra config kubeconfig")
    return _ended(fleet.remotes)


def _others_text(others: Mapping[str, UnlistedMachine]) -> str:
    names = [f"{name} ({each.address})" if each.address else name for name, each in others.items()]
    return f"the cluster also has {some(names)}, which this computer's fleet does not name"


async def _tell_others(fleet: FleetOperation) -> None:
    """Warns of the cluster's machines that a command for all hosts leaves out."""
    if others := await fleet.cluster.unlisted_machines():
        fleet.print_line(f"warning: {_others_text(others)}: `orchestra fleet add USER@HOST...` takes them in")


async def _survey(fleet: FleetOperation) -> None:
    await fleet.inspect()
    for each in fleet.working:
        if each.has_moved:
            each.show_note(
                f"its address is no longer {each.installed.address}: `orchestra fleet up` mends that"
            )


async def status(session: Session) -> int:
    """Prints a row for each host, and for the cluster's other machines. Fails unless all are well."""
    session.take_no_words()
    async with operation(session, _saved(session), changes=False) as fleet:
        await _survey(fleet)
        members = {}
        nodes = {}
        try:
            members = await fleet.cluster.get_members()
            nodes = await fleet.cluster.get_nodes()
        except OrchestraError as error:
            session.warn(f"error: {error}")
    rows = [_row(each, members.get(each.name), nodes.get(each.name)) for each in fleet.remotes]
    for name in sorted({*members, *nodes} - {each.name for each in fleet.remotes}):
        master, agent, is_well = _health(members.get(name), nodes.get(name), ())
        rows.append(
            ["<not in this fleet>", name, "<unknown>", master, agent, "ok" if is_well else "unhealthy"]
        )
    session.write(plain_table(["HOST", "NAME", "RELEASE", "MASTER", "NODE", "STATUS"], rows))
    return int(any(row[-1] != "ok" for row in rows))


def _health(
    member: ListedMaster | None, node: "core.Node | None", roles: Collection[str]
) -> tuple[str, str, bool]:
    """Returns the cells MASTER and NODE of a machine that is to have these roles, and whether it is well."""
    master, agent = ("Unknown" if role in roles else "<none>" for role in (MASTER, AGENT))
    if member is not None:
        master = member.role if member.status == "started" else member.status
    if node is not None:
        agent = "Ready" if is_ready(node) else "NotReady"
    is_well = {master, agent} <= {"leader", "follower", "Ready", "<none>"}
    return master, agent + ",SchedulingDisabled" * (node is not None and node.spec.unschedulable), is_well


def _row(remote: RemoteHost, member: ListedMaster | None, node: "core.Node | None") -> list[str]:
    master, agent, is_well = _health(member, node, remote.host.roles)
    faults = {
        "unreachable": remote.failure,
        "not installed": not remote.installed.roles,
        "address changed": remote.has_moved,
        "change interrupted": remote.installed.fallback,
        "unhealthy": not is_well,
    }
    state = next((name for name, holds in faults.items() if holds), "ok")
    return [remote.display_name, remote.name, remote.installed.release or "<none>", master, agent, state]


async def upgrade(session: Session) -> int:
    """Takes hosts to another release."""
    options = session.options
    targets = dict[RemoteHost, str]()

    async def prepare(bundles: BundleBuilder, release: str, remote: RemoteHost) -> None:
        if not remote.installed.roles or not remote.installed.release:
            raise OrchestraError("it is not installed: run `orchestra fleet up`")
        if not options.to and is_older(release, remote.installed.release):
            raise OrchestraError(
                f"it runs {remote.installed.release}, and this computer the older {release}: upgrade this "
                "computer, or name the older release with --to"
            )
        await ensure_haproxy(bundles, remote, dry_run=options.dry_run)
        if remote.installed.release == release and not remote.installed.fallback:
            remote.show_step(f"runs {release} already")
        elif options.dry_run:
            remote.show_step(f"would go from {remote.installed.release} to {release}")
        else:
            targets[remote] = await copy_release(bundles, remote)
            remote.show_step("waits for its turn")

    async with operation(session, _saved(session), changes=not options.dry_run) as fleet:
        await _survey(fleet)
        remotes = fleet.select_hosts(session.words)
        bundles = BundleBuilder(options.to, say=fleet.print_line)
        await fleet.run_on_each(remotes, partial(prepare, bundles, await bundles.release()))
        await RollingChanges(fleet, options.settle, options.drain, options.force).upgrade(targets)
        if not session.words and len(fleet.working) == len(fleet.remotes):
            await _tell_others(fleet)
    return _ended(remotes, "`orchestra fleet status` shows the release of each host")


async def reboot(session: Session) -> int:
    """Reboots hosts one by one."""
    options = session.options
    if options.all == bool(session.words):
        raise UsageError("name the hosts to reboot, or use --all")
    async with operation(session, _saved(session)) as fleet:
        await _survey(fleet)
        remotes = fleet.select_hosts(session.words)
        await RollingChanges(fleet, options.settle, force=options.force).reboot(remotes)
        if options.all and len(fleet.working) == len(fleet.remotes):
            await _tell_others(fleet)
    return _ended(remotes)


async def remove(session: Session) -> int:
    """Takes hosts out, one by one."""
    if not session.words:
        raise UsageError("name the hosts to remove")
    options = session.options
    saved = _saved(session)
    async with operation(session, saved) as fleet:
        await _survey(fleet)
        remotes = fleet.select_hosts(session.words)
        if not options.force:
            _ended(remotes, "if a host is gone for good, add --force")
        for remote in sorted(remotes, key=lambda each: not each.failure):
            is_away, remote.failure = bool(remote.failure), ""
            work = partial(
                removal.remove,
                fleet.cluster,
                is_away=is_away,
                force=options.force,
                delete_data=options.delete_data,
            )
            if not await fleet.run_on(remote, work):
                break
            fleet.remotes.remove(remote)
            if saved.known:
                saved.save([each.host for each in fleet.remotes])
                await saved.write_context(fleet, use=False)
    return _ended(remotes)


async def reset(session: Session) -> int:
    """Uninstalls all hosts."""
    session.take_no_words()
    options = session.options
    saved = _saved(session)
    if not options.yes:
        hosts = ", ".join(host.target for host in saved.hosts)
        lost = "objects and volumes" if options.delete_data else "objects"
        session.warn(f'This ends the cluster "{saved.name}" on {hosts}, and deletes all its {lost}.')
        if not is_terminal(0):
            raise UsageError("add --yes to go on")
        session.warn("Type its name to go on:")
        if (await in_daemon_thread(sys.stdin.readline)).strip() != saved.name:
            raise OrchestraError("nothing is changed")
    async with operation(session, saved) as fleet:
        await _survey(fleet)
        await _check_whole(fleet, force=options.force)
        await fleet.run_on_each(fleet.remotes, partial(removal.uninstall, delete_data=options.delete_data))
        if saved.known:
            saved.save([each.host for each in fleet.remotes if each.failure])
    if saved.known and saved.name not in load_config().contexts:
        remove_entries(KnownCluster((), saved.name), session.warn)
    return _ended(fleet.remotes)


async def _check_whole(fleet: FleetOperation, *, force: bool) -> None:
    """Refuses to uninstall only a part of a cluster, unless `force` says so."""
    if not any(each.installed.roles for each in fleet.working):
        return
    try:
        others = await fleet.cluster.unlisted_machines()
    except OrchestraError as error:
        fleet.print_line(f"warning: the cluster may have more machines, on which Orchestra stays: {error}")
        return
    if others and not force:
        raise OrchestraError(
            f"nothing is changed, because {_others_text(others)}: take them in with `orchestra fleet add`, "
            "or add --force to leave Orchestra on them"
        )
    if others:
        fleet.print_line(f"warning: Orchestra stays on {some(list(others))}")


async def run(session: Session) -> int:
    """Runs a command on hosts, and prints each one's output in one piece."""
    if not session.trailing:
        raise UsageError("name the command after --, as in: orchestra fleet run -- uptime")
    script = session.trailing[0] if len(session.trailing) == 1 else shlex.join(session.trailing)

    async def work(remote: RemoteHost) -> None:
        found = await remote.shell.run(
            script, root=session.options.sudo, seconds=remote.timeout_seconds, check=False
        )
        remote.show_note(found.out)
        remote.show_note(found.err)
        if found.code:
            raise OrchestraError(f"exit code {found.code}")

    async with operation(session, _saved(session), changes=False) as fleet:
        remotes = fleet.select_hosts(session.words)
        await fleet.run_on_each(remotes, work)
    return int(any(each.failure for each in remotes))
