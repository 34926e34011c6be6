"""Builds a subcommand of `orchestra compose`, and has the flags that several of them take.

The code of a subcommand is imported only when it runs, so that the help and `compose ps` do not load builders
or the registry's client.
"""

import os
from functools import partial
from typing import Final

from orchestra.cli.command import Command
from orchestra.cli.flags import Flag, ParsedArguments
from orchestra.cli.session import Session
from orchestra.features.compose.commands.arguments import PROJECT_FLAGS


def switch(name: str, help_text: str, short: str = "") -> Flag:
    return Flag(name, help_text, short, type="bool")


BUILD: Final = switch("build", "Build the images first, even if they exist.")
DRY_RUN: Final = switch("dry-run", "Print what would change, and change nothing.")
INDEX: Final = Flag("index", "Which of the service's replicas, counted from 1.", type="int")
NO_DEPS: Final = switch("no-deps", "Do not start the services that these depend on, or wait for them.")
PULL: Final = Flag(
    "pull",
    "When to pull images. policy follows each service's pull_policy.",
    default="policy",
    choices=("policy", "always", "missing", "never"),
)
QUIET_FLAGS: Final = (
    switch("quiet-build", "Print the builder's output only if the build fails."),
    switch("quiet-pull", "Print no progress of pulls."),
)
REMOVE_ORPHANS: Final = switch("remove-orphans", "Remove the services that the files do not define.")
TIMEOUT: Final = Flag(
    "timeout", "The seconds that containers get to stop (default: stop_grace_period).", "t", type="int"
)
FORCE_RECREATE: Final = switch("force-recreate", "Replace the containers even if nothing has changed.")
NO_BUILD: Final = switch("no-build", "Build no image, even if it is missing.")
NO_RECREATE: Final = switch(
    "no-recreate", "Keep the existing containers, even if their services have changed."
)
REUSE_DATA: Final = switch(
    "reuse-data", "Give bind mounts such as ./data the data that they had in another folder."
)
START_EMPTY: Final = switch(
    "start-empty", "Let new volumes and folders start empty, although their data is elsewhere."
)
SCALE: Final = Flag(
    "scale", "The number of a service's replicas, as SERVICE=NUMBER; may be repeated.", type="array"
)
YES: Final = switch("yes", "Accepted and ignored: the command asks no questions.", "y")
WAIT_FLAGS: Final = (
    switch("wait", "Return once the services are also healthy."),
    Flag("wait-timeout", "The most seconds to wait for the services. 0 means no limit.", type="int"),
)
LOG_FORMAT_FLAGS: Final = (
    switch("no-color", "Print no colors."),
    switch("no-log-prefix", "Do not print the container's name before each line."),
)
PROCESS_FLAGS: Final = (
    Flag("env", "A variable, as NAME=VALUE, or NAME for its value here; may be repeated.", "e", type="array"),
    Flag("interactive", "Pass standard input to the command.", "i", type="bool", default=True),
    switch("no-tty", "Give the command no terminal. By default it gets one if you use one.", "T"),
    switch("no-TTY", "The same as --no-tty."),
    Flag("tty", "Give the command a terminal if you use one.", "t", type="bool", default=True),
    Flag("user", "The command's user, as NAME, UID or USER:GROUP.", "u"),
    Flag("workdir", "The command's working directory.", "w"),
)


def subcommand(
    name: str,
    summary: str,
    flags: tuple[Flag, ...],
    examples: str = "",
    usage: str = "[options] [SERVICE...]",
    *,
    is_short_read: bool = False,
) -> Command:
    """Returns a subcommand that imports its code when it runs."""
    takes_command = "COMMAND" in usage
    letters = {flag.short for flag in flags}
    shared = (flag._replace(short="") if flag.short in letters else flag for flag in PROJECT_FLAGS)
    return Command(
        f"compose {name}",
        summary,
        usage,
        (*flags, *shared),
        examples,
        partial(_run, name),
        takes_command=takes_command,
        complete_argument=partial(_complete_service, takes_command),
        suits_blocking_client=_is_repeatable if is_short_read else None,
    )


async def _run(name: str, session: Session) -> int:
    match name:
        case "build":
            from orchestra.features.compose.commands.image_commands import run_build as run
        case "config":
            from orchestra.features.compose.commands.config import run_config as run
        case "cp":
            from orchestra.features.compose.commands.control.copying import run_cp as run
        case "create":
            from orchestra.features.compose.commands.up import run_create as run
        case "down":
            from orchestra.features.compose.commands.lifecycle import run_down as run
        case "exec":
            from orchestra.features.compose.commands.exec import run_exec as run
        case "files":
            from orchestra.features.compose.commands.control.saved_files import run_files as run
        case "kill":
            from orchestra.features.compose.commands.control.signals import run_kill as run
        case "logs":
            from orchestra.features.compose.commands.logs import run_logs as run
        case "ls":
            from orchestra.features.compose.commands.listing import run_ls as run
        case "manifests":
            from orchestra.features.compose.commands.config import run_manifests as run
        case "migrate":
            from orchestra.features.compose.commands.data.migrate import run_migrate as run
        case "pause":
            from orchestra.features.compose.commands.control.signals import run_pause as run
        case "port":
            from orchestra.features.compose.commands.control.queries import run_port as run
        case "ps":
            from orchestra.features.compose.commands.listing import run_ps as run
        case "pull":
            from orchestra.features.compose.commands.image_commands import run_pull as run
        case "restart":
            from orchestra.features.compose.commands.control.starting import run_restart as run
        case "rm":
            from orchestra.features.compose.commands.control.removal import run_rm as run
        case "run":
            from orchestra.features.compose.commands.one_off import run_run as run
        case "start":
            from orchestra.features.compose.commands.control.starting import run_start as run
        case "stop":
            from orchestra.features.compose.commands.control.stopping import run_stop as run
        case "unpause":
            from orchestra.features.compose.commands.control.signals import run_unpause as run
        case "up":
            from orchestra.features.compose.commands.up import run_up as run
        case "version":
            from orchestra.features.compose.commands.control.version import run_version as run
        case "wait":
            from orchestra.features.compose.commands.control.queries import run_wait as run
    return await run(session)


def _complete_service(takes_command: bool, parsed: ParsedArguments) -> list[str]:
    from orchestra.features.compose.commands.projects import service_names

    # After its one service, such a subcommand takes a program.
    return [] if takes_command and parsed.arguments else service_names(parsed.options)


def _is_repeatable(session: Session) -> bool:
    """Whether the command can start over, as it does if the blocking client fails: it reads no pipe."""
    options = session.options
    return all(os.path.isfile(path) for path in (*options.file, *options.env_file))
