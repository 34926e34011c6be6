"""Defines `orchestra compose` and its subcommands, with the flags of Docker Compose.

The code of a subcommand is imported only when it runs, so that the help and `compose ps` do not load builders
or the registry's client.
"""

import importlib
import os
from typing import Final

from orchestra.cli.command import Command
from orchestra.cli.compose.arguments import PROJECT_FLAGS, normalize_arguments
from orchestra.cli.flags import Flag
from orchestra.cli.session import Session


def _switch(name: str, help_text: str, short: str = "") -> Flag:
    return Flag(name, help_text, short, type="bool")


_BUILD: Final = _switch("build", "Build the images first, even if they exist.")
_DRY_RUN: Final = _switch("dry-run", "Print what would change, and change nothing.")
_INDEX: Final = Flag("index", "Which of the service's replicas, counted from 1.", type="int")
_NO_DEPS: Final = _switch("no-deps", "Do not start the services that these depend on, or wait for them.")
_PULL: Final = Flag(
    "pull",
    "When to pull images. policy follows each service's pull_policy.",
    default="policy",
    choices=("policy", "always", "missing", "never"),
)
_QUIET_FLAGS: Final = (
    _switch("quiet-build", "Print the builder's output only if the build fails."),
    _switch("quiet-pull", "Print no progress of pulls."),
)
_REMOVE_ORPHANS: Final = _switch("remove-orphans", "Remove the services that the files do not define.")
_TIMEOUT: Final = Flag(
    "timeout", "The seconds that containers get to stop (default: stop_grace_period).", "t", type="int"
)
_FORCE_RECREATE: Final = _switch("force-recreate", "Replace the containers even if nothing has changed.")
_NO_BUILD: Final = _switch("no-build", "Build no image, even if it is missing.")
_NO_RECREATE: Final = _switch(
    "no-recreate", "Keep the existing containers, even if their services have changed."
)
_REUSE_DATA: Final = _switch(
    "reuse-data", "Give bind mounts such as ./data the data that they had in another folder."
)
_SCALE: Final = Flag(
    "scale", "The number of a service's replicas, as SERVICE=NUMBER; may be repeated.", type="array"
)
_YES: Final = _switch("yes", "Accepted and ignored: the command asks no questions.", "y")
_WAIT_FLAGS: Final = (
    _switch("wait", "Return once the services are also healthy."),
    Flag("wait-timeout", "The most seconds to wait for the services. 0 means no limit.", type="int"),
)
_LOG_FORMAT_FLAGS: Final = (
    _switch("no-color", "Print no colors."),
    _switch("no-log-prefix", "Do not print the container's name before each line."),
)
_PROCESS_FLAGS: Final = (
    Flag("env", "A variable, as NAME=VALUE, or NAME for its value here; may be repeated.", "e", type="array"),
    Flag("interactive", "Pass standard input to the command.", "i", type="bool", default=True),
    _switch("no-tty", "Give the command no terminal. By default it gets one if you use one.", "T"),
    _switch("no-TTY", "The same as --no-tty."),
    Flag("tty", "Give the command a terminal if you use one.", "t", type="bool", default=True),
    Flag("user", "The command's user, as NAME, UID or USER:GROUP.", "u"),
    Flag("workdir", "The command's working directory.", "w"),
)


def _subcommand(
    name: str,
    module: str,
    summary: str,
    flags: tuple[Flag, ...],
    examples: str = "",
    usage: str = "[options] [SERVICE...]",
    *,
    is_short_read: bool = False,
) -> Command:
    """Returns a subcommand that runs the function `run_NAME` of a module in this package."""

    async def run(session: Session) -> int:
        function = getattr(importlib.import_module(f"orchestra.cli.compose.{module}"), f"run_{name}")
        code: int = await function(session)
        return code

    letters = {flag.short for flag in flags}
    shared = (flag._replace(short="") if flag.short in letters else flag for flag in PROJECT_FLAGS)
    return Command(
        f"compose {name}",
        summary,
        usage,
        (*flags, *shared),
        examples,
        run,
        takes_command="COMMAND" in usage,
        suits_blocking_client=_is_repeatable if is_short_read else None,
    )


def _is_repeatable(session: Session) -> bool:
    """Whether the command can start over, as it does if the blocking client fails: it reads no pipe."""
    options = session.options
    return all(os.path.isfile(path) for path in (*options.file, *options.env_file))


_UP: Final = _subcommand(
    "up",
    "up",
    "Create or update the services, and show their logs. Without a cluster, start one on this machine.",
    (
        _switch("abort-on-container-exit", "Stop all services when a container exits."),
        _switch("abort-on-container-failure", "Stop all services when a container exits with an error."),
        Flag("attach", "Show only the logs of this service; may be repeated.", type="array"),
        _switch("attach-dependencies", "With service names: also show the logs of their dependencies."),
        _BUILD,
        _switch("detach", "Return once the services have started, and leave them running.", "d"),
        _DRY_RUN,
        Flag("exit-code-from", "Exit with this service's exit code. Implies --abort-on-container-exit."),
        _FORCE_RECREATE,
        Flag("no-attach", "Do not show the logs of this service; may be repeated.", type="array"),
        _NO_BUILD,
        _NO_DEPS,
        _NO_RECREATE,
        _switch("no-start", "Only create the containers, like `compose create`."),
        *_LOG_FORMAT_FLAGS,
        _PULL,
        *_QUIET_FLAGS,
        _REMOVE_ORPHANS,
        _REUSE_DATA,
        _switch("renew-anon-volumes", "Replace the containers, with empty anonymous volumes.", "V"),
        _SCALE,
        _TIMEOUT,
        _switch("timestamps", "Print the time before each line of the logs."),
        *_WAIT_FLAGS,
        _YES,
    ),
    """
    # Run compose.yaml in the background
    orchestra compose up -d
    # Build the images again, and return once all services are healthy
    orchestra compose up --build --wait
    # Run tests, and exit with their exit code
    orchestra compose up --exit-code-from tests
    """,
)
_PS: Final = _subcommand(
    "ps",
    "listing",
    "List the project's containers.",
    (
        _switch("all", "Also list the containers that have exited, or were only created.", "a"),
        Flag("filter", "status=STATE, the same as --status."),
        Flag("format", "table, json, or a Go template such as '{{.Service}} {{.State}}'.", default="table"),
        _switch("no-trunc", "Do not shorten the commands."),
        Flag("orphans", "Also list services that the files do not define.", type="bool", default=True),
        _switch("quiet", "Print only the names of the pods.", "q"),
        _switch("services", "Print only the names of the services."),
        Flag(
            "status",
            "Only containers in this state; may be repeated.",
            type="array",
            choices=("created", "running", "restarting", "removing", "exited", "paused", "dead"),
        ),
    ),
    is_short_read=True,
)
_LOGS: Final = _subcommand(
    "logs",
    "logs",
    "Print the output of the project's containers.",
    (
        _switch("follow", "Keep printing new lines, also after a container has restarted.", "f"),
        _INDEX,
        *_LOG_FORMAT_FLAGS,
        Flag("since", "Only lines after a time (2026-01-02T13:23:37Z), or newer than a duration (42m)."),
        Flag("tail", "The number of lines from the end of each container's log.", "n", default="all"),
        _switch("timestamps", "Print the time before each line.", "t"),
        Flag("until", "Only lines before a time, or older than a duration."),
    ),
    "orchestra compose logs -f --tail 20 web",
)
_CONFIG: Final = _subcommand(
    "config",
    "config",
    "Print the project with its files merged and its variables substituted. It needs no cluster.",
    (
        _switch("environment", "Print the variables that are available for substitution."),
        Flag("format", "The format.", default="yaml", choices=("yaml", "json")),
        _switch("images", "Print the names of the images."),
        _switch("networks", "Print the names of the networks."),
        Flag("output", "A file to write to, in place of standard output.", "o"),
        _switch("profiles", "Print the names of the profiles."),
        _switch("quiet", "Only check the files.", "q"),
        _switch("services", "Print the names of the services."),
        _switch("volumes", "Print the names of the volumes."),
    ),
)
_SUBCOMMANDS: Final = (
    _UP,
    _subcommand(
        "down",
        "lifecycle",
        "Stop and remove the services. Volumes are kept, unless --volumes is given.",
        (
            _DRY_RUN,
            _switch("remove-orphans", "Accepted and ignored: all services of the project are removed."),
            Flag(
                "rmi",
                "Also remove the services' images, or only those that were built and have no `image`.",
                choices=("all", "local"),
            ),
            _TIMEOUT,
            _switch("volumes", "Also delete the named and the anonymous volumes, with their data.", "v"),
        ),
    ),
    _PS,
    _LOGS,
    _subcommand(
        "exec",
        "exec",
        "Run a command in a service's running container, and exit with its exit code.",
        (
            _switch("detach", "Start the command, and leave it running without output.", "d"),
            _INDEX,
            *_PROCESS_FLAGS,
        ),
        """
        orchestra compose exec web sh
        orchestra compose exec -T -u postgres db pg_dumpall > backup.sql
        """,
        usage="[options] SERVICE COMMAND [ARG...]",
    ),
    _subcommand(
        "run",
        "one_off",
        "Run a command in a new container of a service, after starting the services that it depends on.",
        (
            _BUILD,
            Flag("cap-add", "A capability to add; may be repeated.", type="array"),
            Flag("cap-drop", "A capability to drop; may be repeated.", type="array"),
            _switch("detach", "Print the pod's name, and leave it running.", "d"),
            Flag("entrypoint", "The program to run, in place of the image's entrypoint."),
            Flag("label", "A label, as KEY=VALUE; may be repeated.", "l", type="array"),
            Flag("name", "The name of the pod."),
            _NO_DEPS,
            *_PROCESS_FLAGS,
            Flag("publish", "A port to publish, such as 8080:80; may be repeated.", "p", type="array"),
            _PULL,
            _switch("quiet", "Print no progress.", "q"),
            *_QUIET_FLAGS,
            _REMOVE_ORPHANS,
            _switch("rm", "Remove the pod when the command has ended."),
            _switch("service-ports", "Publish the service's ports.", "P"),
            _switch("use-aliases", "Give the container the service's names in its networks."),
            Flag("volume", "A further mount, such as ./backup:/backup; may be repeated.", "v", type="array"),
        ),
        "orchestra compose run --rm web python manage.py migrate",
        usage="[options] SERVICE [COMMAND] [ARG...]",
    ),
    _subcommand(
        "restart",
        "control.starting",
        "Restart the containers in place. Changes of the Compose files take effect only with `compose up`.",
        (
            _switch(
                "no-deps",
                "Do not also restart the services that depend on the named ones with `restart: true`.",
            ),
            _TIMEOUT,
        ),
    ),
    _subcommand(
        "stop", "control.stopping", "Stop the containers, and keep their files and logs.", (_TIMEOUT,)
    ),
    _subcommand(
        "start", "control.starting", "Start containers that were stopped or have exited.", _WAIT_FLAGS
    ),
    _subcommand(
        "create",
        "up",
        "Create or update the services' containers, without starting them.",
        (
            _BUILD,
            _DRY_RUN,
            _FORCE_RECREATE,
            _NO_BUILD,
            _NO_RECREATE,
            _PULL,
            *_QUIET_FLAGS,
            _REMOVE_ORPHANS,
            _REUSE_DATA,
            _SCALE,
            _YES,
        ),
    ),
    _subcommand(
        "kill",
        "control.signals",
        "Kill the containers, or send them a signal.",
        (
            _switch("remove-orphans", "Include the services that the files do not define."),
            Flag("signal", "The signal, by its name or number.", "s", default="SIGKILL"),
        ),
        "orchestra compose kill -s HUP proxy",
    ),
    _subcommand("pause", "control.signals", "Freeze all processes of the containers.", ()),
    _subcommand("unpause", "control.signals", "Let paused containers continue.", ()),
    _subcommand(
        "rm",
        "control.removal",
        "Remove the services whose containers are stopped.",
        (
            _switch("force", "Do not ask for confirmation.", "f"),
            _switch("stop", "Stop the containers first.", "s"),
            _switch("volumes", "Also delete their anonymous volumes, with their data.", "v"),
        ),
    ),
    _subcommand(
        "cp",
        "control.copying",
        "Copy files to or from a service's container, which need not run. - stands for a tar archive on "
        "standard input or output.",
        (
            _switch("all", "Include the containers of `compose run`."),
            _switch("archive", "Accepted and ignored: files keep their owners in the container.", "a"),
            _switch("follow-link", "If the source is a symbolic link, copy its target.", "L"),
            _INDEX,
        ),
        """
        # Copy the content of a directory to all replicas
        orchestra compose cp site/. web:/srv/site
        orchestra compose cp tests:/app/report.xml .
        """,
        usage="[options] (SERVICE:PATH LOCAL | LOCAL SERVICE:PATH)",
    ),
    _subcommand(
        "wait",
        "control.queries",
        "Wait until the services' containers exit, and exit with their exit code.",
        (_switch("down-project", "Then remove the project, like `compose down`."),),
        usage="[options] SERVICE...",
    ),
    _subcommand(
        "port",
        "control.queries",
        "Print the address at which a container's port is published.",
        (_INDEX, Flag("protocol", "The port's protocol.", default="tcp", choices=("tcp", "udp"))),
        "orchestra compose port web 80",
        usage="[options] SERVICE PORT",
    ),
    _subcommand(
        "version",
        "control.version",
        "Print the version of Docker Compose that these commands follow.",
        (
            Flag("format", "The format.", "f", default="pretty", choices=("pretty", "json")),
            _switch("short", "Print only the number."),
        ),
        usage="[options]",
    ),
    _subcommand(
        "pull",
        "image_commands",
        "Pull the services' images on the nodes. Containers use a changed image after the next `compose up`.",
        (
            _switch("ignore-buildable", "Skip the services that have `build`."),
            _switch("ignore-pull-failures", "Succeed even if an image cannot be pulled."),
            _switch("include-deps", "Also pull the images of the services that these depend on."),
            Flag(
                "policy",
                "always: pull every image. missing: skip images that the nodes already have.",
                default="always",
                choices=("always", "missing"),
            ),
            _switch("quiet", "Print no progress.", "q"),
        ),
        "orchestra compose pull && orchestra compose up -d",
    ),
    _subcommand(
        "build",
        "image_commands",
        "Build the services' images with docker, podman or buildah, and push them to the cluster.",
        (
            Flag("build-arg", "A build argument, as NAME=VALUE or NAME; may be repeated.", type="array"),
            Flag(
                "builder",
                "The program that builds (default: $ORCHESTRA_BUILDER, or the first that works).",
                choices=("docker", "podman", "buildah"),
            ),
            _switch("no-cache", "Do not use the builder's cache."),
            _switch("pull", "Look for newer versions of the base images."),
            _switch("quiet", "Print the builder's output only if the build fails.", "q"),
            Flag("ssh", "An SSH agent or key for the build, such as default.", type="array"),
            _switch("with-dependencies", "Also build the services that these depend on."),
        ),
    ),
    _subcommand(
        "migrate",
        "data.migrate",
        "Move the project over from Docker: stop it there, copy its volumes and images, and start it here.",
        (_DRY_RUN,),
        """
        # As root, the copies also keep ACLs and extended attributes
        sudo orchestra compose migrate
        """,
        usage="[options]",
    ),
    _CONFIG,
    _subcommand(
        "manifests",
        "config",
        "Print the project as Kubernetes manifests, with the values of its secrets. It needs no cluster.",
        (Flag("output", "A file to write to, in place of standard output.", "o"),),
        "orchestra compose manifests | kubectl apply -f -",
    ),
    _subcommand(
        "ls",
        "listing",
        "List the Compose projects of the cluster.",
        (
            _switch("all", "Also list the projects of which no container runs.", "a"),
            Flag("format", "The format.", default="table", choices=("table", "json")),
            _switch("quiet", "Print only the names.", "q"),
        ),
        usage="[options]",
        is_short_read=True,
    ),
)

COMMANDS = (
    Command(
        "compose",
        "Run a Compose project on the cluster, with the commands of `docker compose`. The project gets a "
        "namespace with its name, unless -n names another.",
        "[options] COMMAND",
        PROJECT_FLAGS,
        """
        orchestra compose up -d
        orchestra compose logs -f web
        orchestra compose -f compose.yaml -f production.yaml up -d
        orchestra compose down
        """,
        commands=_SUBCOMMANDS,
        normalize_arguments=normalize_arguments,
    ),
)
