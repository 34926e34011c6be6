"""The flags and the help texts of `orchestra fleet`, whose subcommands `fleet_commands.py` implements.

`fleet up` adds a context for the new cluster to the user's configuration, and saves the list of hosts on the
user's computer under that context's name. Later subcommands use the hosts of the current context, or of the
one that `--context` names.
"""

import asyncio
import os
import shlex
import stat
from collections.abc import Sequence
from contextlib import closing
from functools import partial

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.pods.terminal import read_input, stdin_descriptor
from orchestra.cli.session import Session
from orchestra.cli.verbs import fleet_commands
from orchestra.cli.verbs.fleet_commands import OpenBackup
from orchestra.cli.verbs.fleet_setup import connect_to_fleet, load_existing_fleet
from orchestra.hosts.fleet.features import FleetFeatures
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.fleet.ssh.shared_input import SharedInput

_COMMON_FLAGS = (
    Flag(
        "filename",
        "The inventory file, in Orchestra's or Ansible's format (default: the hosts saved for the context).",
        "f",
    ),
    Flag("ssh-config", "The file for ssh -F (default: ~/.ssh/config)."),
    Flag("sudo-password-stdin", "Read the password for sudo from the first line of input.", type="bool"),
    Flag("timeout", "How long each step may take on a host.", type="duration", default=300.0),
)
_DRY_RUN = Flag("dry-run", "Only print what would be done.", type="bool")
_SETTLE = Flag(
    "settle",
    "How long a restarted master or agent must run without a crash to count as healthy.",
    type="duration",
    default=10.0,
)
_FORCE = Flag("force", "When draining, also delete pods without a controller.", type="bool")
_DELETE_DATA = Flag(
    "delete-data", "Also delete the persistent volumes in the agent's data directory.", type="bool"
)
_RELEASE_SOURCE_HELP = "a wheel or a checkout of Orchestra (default: the version that you are running)."
_LAUNCH_FLAGS = (
    *_COMMON_FLAGS,
    _DRY_RUN,
    _SETTLE,
    Flag("fix", "Fix the hosts' problems where that is safe, and reboot hosts that need it.", type="bool"),
    Flag("yes", "Do not ask before adding a master at another site, which gets every Secret.", type="bool"),
    Flag("mirrored", "Check the hosts for what mirrored volumes need. With --fix, install it.", type="bool"),
    Flag("release", f"The release to install on new hosts: {_RELEASE_SOURCE_HELP}"),
)
# Output appears only at the end, so a user at a terminal would not see that a command waits for input.
_HINT_SECONDS = 10.0
_HINT = "Still running. What you type goes to every host, and Ctrl-D ends the input."


def command(
    features: FleetFeatures, restore_flags: Sequence[Flag] = (), open_backup: OpenBackup | None = None
) -> Command:
    """`open_backup` prepares the restore that the `restore_flags` of `fleet up` ask for."""
    return Command(
        "fleet",
        "Launch a cluster on machines over SSH, and upgrade, extend or remove it.",
        "SUBCOMMAND [options]",
        examples="""
        # Three machines, each a master and a node
        orchestra fleet up pi@pi1 pi@pi2 pi@pi3
        # Later, with a newer Orchestra on this computer
        orchestra fleet upgrade
        """,
        commands=(
            Command(
                "fleet up",
                "Check hosts, install Orchestra on them, and write a context for the cluster.",
                "(-f FILE | [USER@]HOST...) [options]",
                (
                    *_LAUNCH_FLAGS,
                    Flag(
                        "masters",
                        "The number of masters (default: the hosts with the role master in the inventory. If "
                        "no host has it, the default is 3, or 1 if fewer than three hosts have no role).",
                        type="int",
                    ),
                    *restore_flags,
                ),
                "orchestra fleet up -f fleet.yaml --dry-run",
                partial(fleet_commands.up, features, open_backup),
                names_fleet=True,
            ),
            Command(
                "fleet status",
                "Show each host's release and health.",
                "[options]",
                _COMMON_FLAGS,
                "orchestra fleet status",
                partial(fleet_commands.status, features),
                names_fleet=True,
            ),
            Command(
                "fleet upgrade",
                "Upgrade one host at a time. If one is not healthy within --timeout, roll back that host and "
                "those upgraded before it.",
                "[HOST...] [options]",
                (
                    *_COMMON_FLAGS,
                    _DRY_RUN,
                    _SETTLE,
                    _FORCE,
                    Flag("to", f"The new release: {_RELEASE_SOURCE_HELP}"),
                    Flag("drain", "Drain each host first. Otherwise its pods keep running.", type="bool"),
                ),
                "orchestra fleet upgrade --drain",
                partial(fleet_commands.upgrade, features),
                names_fleet=True,
            ),
            Command(
                "fleet add",
                "Install Orchestra on more hosts, and join them to the cluster.",
                "[USER@]HOST... [options]",
                (
                    *_LAUNCH_FLAGS,
                    Flag("roles", "Their roles: agent (the default), master, or master,agent.", type="list"),
                ),
                "orchestra fleet add pi@pi4",
                partial(fleet_commands.add, features),
                names_fleet=True,
            ),
            Command(
                "fleet remove",
                "Drain hosts, remove them from the cluster, and uninstall Orchestra on them.",
                "HOST... [options]",
                (
                    *_COMMON_FLAGS,
                    _DELETE_DATA,
                    Flag(
                        "force",
                        "Remove a host even if it is unreachable, stores a claim's data, or runs pods "
                        "without a controller.",
                        type="bool",
                    ),
                ),
                "orchestra fleet remove pi4",
                partial(fleet_commands.remove, features),
                names_fleet=True,
            ),
            Command(
                "fleet reboot",
                "Reboot one host at a time over SSH. Its pods move or stay as with `orchestra node reboot`.",
                "(HOST... | --all) [options]",
                (*_COMMON_FLAGS, _SETTLE, _FORCE, Flag("all", "Reboot every host.", type="bool")),
                "orchestra fleet reboot --all",
                fleet_commands.reboot,
                names_fleet=True,
            ),
            Command(
                "fleet reset",
                "Destroy the cluster, and uninstall Orchestra on all hosts.",
                "[options]",
                (
                    *_COMMON_FLAGS,
                    _DELETE_DATA,
                    Flag("yes", "Do not ask for confirmation.", type="bool"),
                    Flag(
                        "force",
                        "Proceed even if the cluster has machines that the inventory lacks. Orchestra stays "
                        "on them.",
                        type="bool",
                    ),
                ),
                "orchestra fleet reset",
                partial(fleet_commands.reset, features),
                names_fleet=True,
            ),
            Command(
                "fleet run",
                "Run a command on the named hosts, or on all. If only one argument follows --, it is run as "
                "a shell script. Each host gets the whole standard input.",
                "[HOST...] [options] -- COMMAND",
                (*_COMMON_FLAGS, Flag("sudo", "Run the command as root.", type="bool")),
                "orchestra fleet run --sudo -- apt-get update",
                _run_on_hosts,
                takes_command=True,
                names_fleet=True,
            ),
        ),
    )


def _standard_input(fd: int) -> SharedInput:
    if stat.S_ISREG(os.fstat(fd).st_mode):
        return SharedInput(os.fdopen(fd, "rb", closefd=False))
    return SharedInput(read_input(fd))


async def _run_on_hosts(session: Session) -> int:
    """Runs a command on hosts, and prints each host's output as one block."""
    words = session.trailing_arguments
    if not words:
        raise UsageError("name the command after --, as in: orchestra fleet run -- uptime")
    script = words[0] if len(words) == 1 else shlex.join(words)
    as_root = session.options.sudo
    fd = stdin_descriptor()

    async def work(remote: RemoteHost) -> None:
        result = await remote.shell.run(
            script, stdin=source, root=as_root, seconds=remote.timeout_seconds, check=False
        )
        remote.show_note(result.out)
        remote.show_note(result.err)
        if result.code:
            raise OrchestraError(f"exit code {result.code}")

    async with connect_to_fleet(session, load_existing_fleet(session), changes=False) as fleet:
        remotes = fleet.select_hosts(session.arguments)
        if is_terminal(fd):
            # A password that is typed for one host must not become the input of another.
            await fleet.run_on_each(remotes, lambda each: each.shell.run("true", root=as_root))
            asyncio.get_running_loop().call_later(_HINT_SECONDS, session.warn, _HINT)
        with closing(_standard_input(fd)) as source:
            await fleet.run_on_each(remotes, work)
    return 1 if any(each.failure for each in remotes) else 0
