"""Runs `orchestra install` and `orchestra uninstall`: validates the flags, asks the user, and reports.

Both commands treat this machine as the only host of a fleet.
"""

import os
import shlex
import sys
from collections.abc import Sequence
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from orchestra import __version__
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.daemons import agent_flags, master_flags
from orchestra.cli.daemons.flag_sources import check_values
from orchestra.cli.install.accounts import Account, invoking_accounts, record_accounts, recorded_accounts
from orchestra.cli.install.contexts import give_access, remove_access
from orchestra.cli.install.questions import ask, confirm
from orchestra.cli.session import Session
from orchestra.cli.standard_output import make_private
from orchestra.client import Client
from orchestra.client.credentials import NO_CREDENTIALS
from orchestra.hosts.fleet import removal
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.bundles.releases import build_of
from orchestra.hosts.fleet.features import FleetFeatures
from orchestra.hosts.fleet.kept.store import read_remains
from orchestra.hosts.fleet.launch import Launch
from orchestra.hosts.fleet.plans import LOCAL_MASTER, MANAGED_FLAGS, is_older
from orchestra.hosts.fleet.progress import FleetProgress
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.fleet.rolling_changes import RollingChanges
from orchestra.hosts.install.installing import Installer
from orchestra.hosts.install.joining import firewall_advice
from orchestra.hosts.install.leaving import leave_other_masters, plan_departure
from orchestra.hosts.install.machine import open_machine, refuse_foreign_data, repair_release
from orchestra.hosts.install.plan import InstallRequest, parse_changes
from orchestra.hosts.services.environment import KEPT_VARIABLES, read_environment, with_changes
from orchestra.hosts.services.layout import ACCOUNTS_FILE, AGENT, DATA_DIRS, ENVIRONMENT_FILE, MASTER
from orchestra.objects.problems.problem import Problem
from orchestra.objects.volumes import VOLUMES_FOLDER
from orchestra.security.auth.tokens import JOIN_VARIABLE, parse_join_string

_JOIN_STRING_HOURS: Final = 24
_WHEEL: Final = f"orchestra_cluster-{__version__}-py3-none-any.whl"


def _check_invocation(session: Session, verb: str) -> None:
    session.reject_arguments()
    if session.options.timeout <= 0:
        raise UsageError("--timeout must be more than 0, such as 5m")
    if os.geteuid():
        # sudo's PATH has no virtual environment, so the advice names this program by its path.
        program = (
            sys.argv[0] if os.path.basename(sys.argv[0]) == "orchestra" else f"{sys.executable} -m orchestra"
        )
        raise OrchestraError(f"only root can do this: run `sudo {program} {verb}`")


def _use_home_of_root() -> None:
    """Keeps root's download cache out of the home folder of a user who has run `sudo -E`."""
    root_account = invoking_accounts(os.environ)[0]
    os.environ["HOME"] = root_account.variables["HOME"]


def _use_stored_variables() -> None:
    """Gives this run the proxies, mirrors and folders of programs that an earlier one has had."""
    stored = read_environment(Path(ENVIRONMENT_FILE))
    for name, value in with_changes(stored, os.environ).items():
        if name in KEPT_VARIABLES:
            os.environ[name] = value
    if "PATH" in stored:
        os.environ["PATH"] = ":".join([*os.get_exec_path(), stored["PATH"]])


def _at_boot(machine: RemoteHost) -> str:
    return ", and starts at each boot" if machine.facts.starts_services else ""


def _request(session: Session) -> InstallRequest:
    """Validates the flags of `orchestra install`. Raises: UsageError."""
    options = session.options
    changes = parse_changes(options.set)
    for role, flags in ((MASTER, master_flags.FLAGS), (AGENT, agent_flags.FLAGS)):
        check_values(flags, changes[role], f"--set {role}")
        if managed := [flag for flag in MANAGED_FLAGS[role] if flag in changes[role]]:
            raise UsageError(f'--set {role}: `orchestra install` decides "{managed[0]}" itself')
        if not (changes[role].get("data-dir") or "/").startswith("/"):
            raise UsageError(f'--set {role}: "data-dir" must begin with /')
    if options.address:
        try:
            ip_address(options.address)
        except ValueError:
            raise UsageError(f'--address takes an IP address, got "{options.address}"') from None
    join_text = options.join or os.environ.get(JOIN_VARIABLE, "")
    # An empty --join, as from an unset shell variable, must not create a new cluster.
    join = parse_join_string(join_text) if join_text or "join" in session.given_flags else None
    return InstallRequest(options.name, options.address, join, changes, options.yes, options.upgrade)


async def _offer_fix(session: Session, progress: FleetProgress, problem: Problem) -> bool:
    text = str(problem)
    return await ask(session, progress, f"{text[:1].upper()}{text[1:]}\nFix this now?", default=True)


async def install(features: FleetFeatures, session: Session) -> int:
    """Makes this machine a cluster, joins it to one, or repairs it. Returns the exit code."""
    request = _request(session)
    _check_invocation(session, "install")
    accounts = invoking_accounts(os.environ)
    _use_home_of_root()
    _use_stored_variables()
    progress = FleetProgress(session.out)
    async with open_machine(progress, session.options.timeout) as fleet:
        (machine,) = fleet.remotes
        bundles = BundleBuilder(say=fleet.print_line)
        launch = Launch(
            fleet,
            bundles,
            RollingChanges(fleet, session.options.settle),
            features,
            ask_to_fix=partial(_offer_fix, session, progress) if is_terminal(descriptor=0) else None,
            fix_flag="--yes",
        )
        await Installer(launch, request, partial(confirm, session, progress)).run()
        has_master = MASTER in machine.installed.roles
        record_accounts(accounts if has_master else accounts[:1])
        if has_master:
            await _set_up_users(session, machine, accounts)
        else:
            session.print_line(
                f"\n{machine.name} is a node of the cluster{_at_boot(machine)}.\n"
                "To see it, run on a master: orchestra get nodes"
            )
        if advice := release_advice(machine.installed.release, await bundles.release()):
            session.print_line(f"\n{advice}")
    return 0


async def _set_up_users(session: Session, machine: RemoteHost, accounts: Sequence[Account]) -> None:
    """Writes the users' contexts, and prints how to use the cluster and how to add a machine."""
    lines = []
    # A master needs no credentials from root on its own machine.
    async with Client(LOCAL_MASTER, credentials=NO_CREDENTIALS) as client:
        for account in accounts:
            try:
                name, remarks = await give_access(client, account, machine.host)
            except (OrchestraError, OSError) as error:
                lines.append(f"warning: the user {account.login} has no complete context: {error}")
                continue
            lines.append(
                f'The user {account.login} has the context "{name}", and for kubectl "orchestra-{name}".'
            )
            lines += [f"  {remark}" for remark in remarks]
        token = await client.create_join_token(
            ttl_seconds=_JOIN_STRING_HOURS * 3600, description=f"orchestra install on {machine.name}"
        )
    make_private(session.out)
    is_node = AGENT in machine.installed.roles
    session.print_line(f"\n{machine.name} is a master{' and a node' if is_node else ''}{_at_boot(machine)}.")
    if is_node and not machine.host.agent.get("proxy-ports"):
        session.print_line(f"Ingresses that you create answer on ports 80 and 443 of {machine.address}.")
    session.print_line("\n".join(lines))
    session.print_line(
        f"""
Next:
  orchestra status           # the nodes and the applications
  orchestra compose up -d    # in a folder with a compose.yaml
  orchestra apply -f FILE    # Kubernetes manifests
  orchestra dashboard

To add a node, run this on it within {_JOIN_STRING_HOURS} hours:
  sudo orchestra install --join {token.join_string}
If it has only the wheel, replace `orchestra` with: python3 {_WHEEL}/orchestra
To add a master, do the same with the string of: orchestra token create --role master
Or do either from here, over SSH:
  orchestra fleet add USER@HOST
  orchestra fleet add USER@HOST --roles master,agent"""
    )
    for line in firewall_advice(machine):
        session.print_line(f"\nBefore another machine joins: {line}")


def release_advice(installed: str, running: str) -> str:
    """Returns what to tell a user who runs another release than the installed one, or ""."""
    if build_of(installed) == running:
        return ""
    if is_older(running, than=installed):
        return f"This machine keeps {installed}, which is newer than this {running}."
    return (
        f"This machine keeps {installed}. To upgrade it to this {running}, run this command with --upgrade.\n"
        "After that, `orchestra fleet upgrade` on it brings the same release to the other machines."
    )


async def uninstall(features: FleetFeatures, session: Session) -> int:
    """Removes Orchestra from this machine. Returns the exit code."""
    _check_invocation(session, "uninstall")
    options = session.options
    if options.only_contexts:
        for account in recorded_accounts():
            remove_access(account, session.warn)
        Path(ACCOUNTS_FILE).unlink(missing_ok=True)
        return 0
    _use_home_of_root()
    progress = FleetProgress(session.out)
    async with open_machine(progress, options.timeout) as fleet:
        (machine,) = fleet.remotes
        if not machine.installed.roles:
            await _remove_leftovers(session, progress, machine)
            return 0
        await repair_release(BundleBuilder(say=fleet.print_line), machine, may_downgrade=True)
        departure = await plan_departure(fleet, features, force=options.force)
        volumes = "are deleted too" if options.delete_data else "are kept"
        consequence = f"{departure.consequence}\nIts persistent volumes {volumes}."
        master_dir = machine.installed.settings.get(MASTER, {}).get("data-dir", DATA_DIRS[MASTER])
        if master_dir != DATA_DIRS[MASTER]:
            consequence += (
                f"\nBut {master_dir}, with the cluster's objects and keys, is left for you to delete."
            )
        await confirm(session, progress, consequence)
        remains = None
        if departure.leaves_other_masters:
            await leave_other_masters(fleet.cluster, machine, force=options.force)
        elif MASTER in machine.installed.roles and not options.delete_data:
            remains = await read_remains(fleet.cluster, features.data_owner, fleet.print_line)
        folder = Path(str(machine.installed.settings.get(AGENT, {}).get("data-dir", DATA_DIRS[AGENT])))
        await removal.uninstall(machine, delete_data=options.delete_data, remains=remains)
    session.print_line("\nOrchestra is removed from this machine.")
    _report_volumes(session, folder / VOLUMES_FOLDER)
    if departure.next_steps:
        session.print_line(departure.next_steps)
    return 0


async def _remove_leftovers(session: Session, progress: FleetProgress, machine: RemoteHost) -> None:
    """Handles a machine without a master or an agent, which may still have a release or kept volumes."""
    folder = Path(DATA_DIRS[AGENT], VOLUMES_FOLDER)
    if session.options.delete_data and folder.exists():
        refuse_foreign_data(AGENT, DATA_DIRS[AGENT])
        await confirm(session, progress, f"This deletes the persistent volumes in {folder}.")
        await removal.delete_volumes(machine, DATA_DIRS[AGENT])
    if machine.installed.release or machine.firewall_record:
        await removal.uninstall(machine, delete_data=False)
    session.print_line("Orchestra is not installed on this machine.")
    _report_volumes(session, folder)


def _report_volumes(session: Session, folder: Path) -> None:
    if folder.exists():
        is_default = folder.parent == Path(DATA_DIRS[AGENT])
        flag = "" if is_default else f" --set agent.data-dir={shlex.quote(str(folder.parent))}"
        session.print_line(
            f"Its volumes are kept in {folder}. After the next `orchestra install{flag}`, claims with the "
            "same names get their data back."
        )
