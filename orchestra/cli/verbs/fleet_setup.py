"""Prepares an `orchestra fleet` command from its flags: the hosts and their SSH connections."""

import getpass
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, nullcontext
from dataclasses import replace
from pathlib import Path

from orchestra.base.errors import UsageError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.daemons import master_flags
from orchestra.cli.daemons.agent_flags import FLAGS as AGENT_FLAGS
from orchestra.cli.daemons.flag_sources import check_values
from orchestra.cli.session import Session
from orchestra.hosts.fleet import removal
from orchestra.hosts.fleet.inventory.files import load_inventory, parse_hosts
from orchestra.hosts.fleet.inventory.hosts import Inventory, InventoryHost
from orchestra.hosts.fleet.labels import agent_flags
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.plans import MANAGED_FLAGS
from orchestra.hosts.fleet.progress import FleetProgress
from orchestra.hosts.fleet.saved import SavedFleet
from orchestra.hosts.fleet.ssh.shell import SshPool
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.problems.problem import abbreviate_names


def load_fleet(session: Session, host_arguments: Sequence[str] = (), roles: Sequence[str] = ()) -> SavedFleet:
    """Returns the saved fleet, merged with the hosts of the inventory file (-f) or of `host_arguments`.

    Each fleet has a context of the same name in the client configuration. The fleet's name comes from
    `options.context`, else from the inventory file, else from the current context. The hosts in
    `host_arguments` get `roles`.
    """
    options = session.options
    if options.filename and host_arguments:
        raise UsageError("name the hosts in the file of -f or as arguments, not both")
    if options.timeout <= 0:
        raise UsageError("--timeout must be more than 0, such as 5m")
    if options.filename:
        given = load_inventory(Path(options.filename))
        for warning in given.warnings:
            session.warn(f"warning: {warning}")
        # An Ansible inventory may have hosts without a role, which are skipped.
        for groups, names in given.left_out.items():
            session.warn(
                f"warning: left out, because the group {groups} gives no role: {abbreviate_names(names)}. "
                "To take them, set orchestra_roles=agent for them, or put them into the group workers."
            )
    else:
        hosts = parse_hosts(host_arguments) if host_arguments else ()
        given = Inventory(name="", hosts=tuple(replace(host, roles=frozenset(roles)) for host in hosts))
    # An inventory file replaces a host's stored flags. Arguments cannot specify flags, so they keep the
    # stored ones.
    saved = SavedFleet(options.context, given, from_arguments=bool(host_arguments))
    for host in given.hosts:
        _check_settings(host)
    return saved


def load_existing_fleet(session: Session, *, only_reads: bool = False) -> SavedFleet:
    """Loads the fleet. Raises OrchestraError if it is saved, and -f names only hosts that it lacks."""
    saved = load_fleet(session)
    saved.check_is_same()
    if not (only_reads or session.arguments):
        saved.check_file_is_complete()
    return saved


def _read_password_line() -> bytes:
    """Reads without a buffer, because the rest of standard input belongs to the command of `fleet run`."""
    with open(sys.stdin.fileno(), "rb", buffering=0, closefd=False) as stdin:
        return stdin.readline()


@asynccontextmanager
async def connect_to_fleet(
    session: Session, saved: SavedFleet, *, changes: bool = True
) -> AsyncIterator[FleetOperation]:
    """Opens the SSH connections, and yields the object that runs a command's steps on the hosts.

    `changes` says that the command modifies the fleet. A file lock then keeps other commands on this computer
    from modifying it at the same time.
    """
    options = session.options
    progress = FleetProgress(session.out)

    def prompt_for_password(prompt: str) -> str:
        with progress.paused():
            return getpass.getpass(prompt)

    line = _read_password_line() if options.sudo_password_stdin else b""
    # PowerShell may begin piped text with a byte-order mark.
    piped_password = line.decode("utf-8-sig", "surrogateescape").rstrip("\r\n")

    def use_piped_password(_prompt: str) -> str:
        return piped_password

    ask_sudo_password: Callable[[str], str] | None = None
    if piped_password:
        ask_sudo_password = use_piped_password
    elif is_terminal(descriptor=0):
        ask_sudo_password = prompt_for_password
    with saved.locked() if changes else nullcontext():
        async with SshPool(options.ssh_config, ask_sudo_password) as ssh:
            fleet = FleetOperation(saved.hosts, ssh, progress, options.timeout)
            # A copy, because a command takes the hosts that it removes out of `fleet.remotes`.
            remotes = list(fleet.remotes)
            try:
                yield fleet
            finally:
                for remote in remotes:
                    await removal.finish(remote)


def _check_settings(host: InventoryHost) -> None:
    """Validates the flags that the inventory gives a host's master and agent. Raises: UsageError."""
    for role, settings, flags in (
        (MASTER, host.master, master_flags.FLAGS),
        (AGENT, agent_flags(host), AGENT_FLAGS),
    ):
        where = f"the {role} of {host.target}"
        check_values(flags, settings, where)
        if managed := [flag for flag in MANAGED_FLAGS[role] if flag in settings]:
            raise UsageError(f'{where}: a fleet decides "{managed[0]}" itself: take it out of the inventory')
        if not str(settings.get("data-dir", "/")).startswith("/"):
            raise UsageError(f'{where}: "data-dir" must begin with /')
