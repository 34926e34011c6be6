"""Defines `orchestra compose` and its subcommands, with the flags of Docker Compose."""

from typing import Final

from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.features.compose.commands.arguments import PROJECT_FLAGS, normalize_arguments
from orchestra.features.compose.commands.subcommand import (
    BUILD,
    DRY_RUN,
    FORCE_RECREATE,
    INDEX,
    LOG_FORMAT_FLAGS,
    NO_BUILD,
    NO_DEPS,
    NO_RECREATE,
    PROCESS_FLAGS,
    PULL,
    QUIET_FLAGS,
    REMOVE_ORPHANS,
    REUSE_DATA,
    SCALE,
    START_EMPTY,
    TIMEOUT,
    WAIT_FLAGS,
    YES,
    subcommand,
    switch,
)

_UP: Final = subcommand(
    "up",
    "Create or update the services, and show their logs. Without a cluster, start one on this machine.",
    (
        switch("abort-on-container-exit", "Stop all services when a container exits."),
        switch("abort-on-container-failure", "Stop all services when a container exits with an error."),
        Flag("attach", "Show only the logs of this service; may be repeated.", type="array"),
        switch("attach-dependencies", "With service names: also show the logs of their dependencies."),
        BUILD,
        switch("detach", "Return once the services have started, and leave them running.", "d"),
        DRY_RUN,
        Flag("exit-code-from", "Exit with this service's exit code. Implies --abort-on-container-exit."),
        FORCE_RECREATE,
        Flag("no-attach", "Do not show the logs of this service; may be repeated.", type="array"),
        NO_BUILD,
        NO_DEPS,
        NO_RECREATE,
        switch("no-start", "Only create the containers, like `compose create`."),
        *LOG_FORMAT_FLAGS,
        PULL,
        *QUIET_FLAGS,
        REMOVE_ORPHANS,
        REUSE_DATA,
        switch("renew-anon-volumes", "Replace the containers, with empty anonymous volumes.", "V"),
        SCALE,
        START_EMPTY,
        TIMEOUT,
        switch("timestamps", "Print the time before each line of the logs."),
        *WAIT_FLAGS,
        YES,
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
_PS: Final = subcommand(
    "ps",
    "List the project's containers.",
    (
        switch("all", "Also list the containers that have exited, or were only created.", "a"),
        Flag("filter", "status=STATE, the same as --status."),
        Flag("format", "table, json, or a Go template such as '{{.Service}} {{.State}}'.", default="table"),
        switch("no-trunc", "Do not shorten the commands."),
        Flag("orphans", "Also list services that the files do not define.", type="bool", default=True),
        switch("quiet", "Print only the names of the pods.", "q"),
        switch("services", "Print only the names of the services."),
        Flag(
            "status",
            "Only containers in this state; may be repeated.",
            type="array",
            choices=("created", "running", "restarting", "removing", "exited", "paused", "dead"),
        ),
    ),
    is_short_read=True,
)
_LOGS: Final = subcommand(
    "logs",
    "Print the output of the project's containers.",
    (
        switch("follow", "Keep printing new lines, also after a container has restarted.", "f"),
        INDEX,
        *LOG_FORMAT_FLAGS,
        Flag("since", "Only lines after a time (2026-01-02T13:23:37Z), or newer than a duration (42m)."),
        Flag("tail", "The number of lines from the end of each container's log.", "n", default="all"),
        switch("timestamps", "Print the time before each line.", "t"),
        Flag("until", "Only lines before a time, or older than a duration."),
    ),
    "orchestra compose logs -f --tail 20 web",
)
_CONFIG: Final = subcommand(
    "config",
    "Print the project with its files merged and its variables substituted. It needs no cluster.",
    (
        switch("environment", "Print the variables that are available for substitution."),
        Flag("format", "The format.", default="yaml", choices=("yaml", "json")),
        switch("images", "Print the names of the images."),
        switch("networks", "Print the names of the networks."),
        Flag("output", "A file to write to, in place of standard output.", "o"),
        switch("profiles", "Print the names of the profiles."),
        switch("quiet", "Only check the files.", "q"),
        switch("services", "Print the names of the services."),
        switch("volumes", "Print the names of the volumes."),
    ),
)
_SUBCOMMANDS: Final = (
    _UP,
    subcommand(
        "down",
        "Stop and remove the services. Volumes are kept, unless --volumes is given.",
        (
            DRY_RUN,
            switch("remove-orphans", "Also remove the services that the files do not define."),
            Flag(
                "rmi",
                "Also remove the services' images. local removes only built images without an `image` key.",
                choices=("all", "local"),
            ),
            TIMEOUT,
            switch("volumes", "Also delete the named and the anonymous volumes, with their data.", "v"),
        ),
    ),
    _PS,
    _LOGS,
    subcommand(
        "exec",
        "Run a command in a service's running container, and exit with its exit code.",
        (
            switch("detach", "Start the command, and leave it running without output.", "d"),
            INDEX,
            *PROCESS_FLAGS,
        ),
        """
        orchestra compose exec web sh
        orchestra compose exec -T -u postgres db pg_dumpall > backup.sql
        """,
        usage="[options] SERVICE COMMAND [ARG...]",
    ),
    subcommand(
        "run",
        "Run a command in a new container of a service, after starting the services that it depends on.",
        (
            BUILD,
            Flag("cap-add", "A capability to add; may be repeated.", type="array"),
            Flag("cap-drop", "A capability to drop; may be repeated.", type="array"),
            switch("detach", "Print the pod's name, and leave it running.", "d"),
            Flag("entrypoint", "The program to run, in place of the image's entrypoint."),
            Flag("label", "A label, as KEY=VALUE; may be repeated.", "l", type="array"),
            Flag("name", "The name of the pod."),
            NO_DEPS,
            *PROCESS_FLAGS,
            Flag("publish", "A port to publish, such as 8080:80; may be repeated.", "p", type="array"),
            PULL,
            switch("quiet", "Print no progress.", "q"),
            *QUIET_FLAGS,
            REMOVE_ORPHANS,
            switch("rm", "Remove the pod when the command has ended."),
            switch("service-ports", "Publish the service's ports.", "P"),
            START_EMPTY,
            switch("use-aliases", "Give the container the service's names in its networks."),
            Flag("volume", "A further mount, such as ./backup:/backup; may be repeated.", "v", type="array"),
        ),
        "orchestra compose run --rm web python manage.py migrate",
        usage="[options] SERVICE [COMMAND] [ARG...]",
    ),
    subcommand(
        "restart",
        "Restart the containers in place. Changes of the Compose files take effect only with `compose up`.",
        (
            switch(
                "no-deps",
                "Do not also restart the services that depend on the named ones with `restart: true`.",
            ),
            TIMEOUT,
        ),
    ),
    subcommand("stop", "Stop the containers, and keep their files and logs.", (TIMEOUT,)),
    subcommand("start", "Start containers that were stopped or have exited.", WAIT_FLAGS),
    subcommand(
        "create",
        "Create or update the services' containers, without starting them.",
        (
            BUILD,
            DRY_RUN,
            FORCE_RECREATE,
            NO_BUILD,
            NO_RECREATE,
            PULL,
            *QUIET_FLAGS,
            REMOVE_ORPHANS,
            REUSE_DATA,
            SCALE,
            START_EMPTY,
            YES,
        ),
    ),
    subcommand(
        "kill",
        "Kill the containers, or send them a signal.",
        (
            switch("remove-orphans", "Include the services that the files do not define."),
            Flag("signal", "The signal, by its name or number.", "s", default="SIGKILL"),
        ),
        "orchestra compose kill -s HUP proxy",
    ),
    subcommand("pause", "Freeze all processes of the containers.", ()),
    subcommand("unpause", "Let paused containers continue.", ()),
    subcommand(
        "rm",
        "Remove the services whose containers are stopped.",
        (
            switch("force", "Do not ask for confirmation.", "f"),
            switch("stop", "Stop the containers first.", "s"),
            switch("volumes", "Also delete their anonymous volumes, with their data.", "v"),
        ),
    ),
    subcommand(
        "cp",
        "Copy files to or from a service's container, which need not run. - stands for a tar archive on "
        "standard input or output.",
        (
            switch("all", "Include the containers of `compose run`."),
            switch("archive", "Accepted and ignored: files keep their owners in the container.", "a"),
            switch("follow-link", "If the source is a symbolic link, copy its target.", "L"),
            INDEX,
        ),
        """
        # Copy the content of a directory to all replicas
        orchestra compose cp site/. web:/srv/site
        orchestra compose cp tests:/app/report.xml .
        """,
        usage="[options] (SERVICE:PATH LOCAL | LOCAL SERVICE:PATH)",
    ),
    subcommand(
        "wait",
        "Wait until the services' containers exit, and exit with their exit code.",
        (switch("down-project", "Then remove the project, like `compose down`."),),
        usage="[options] SERVICE...",
    ),
    subcommand(
        "port",
        "Print the address at which a container's port is published.",
        (INDEX, Flag("protocol", "The port's protocol.", default="tcp", choices=("tcp", "udp"))),
        "orchestra compose port web 80",
        usage="[options] SERVICE PORT",
    ),
    subcommand(
        "version",
        "Print the version of Docker Compose that these commands follow.",
        (
            Flag("format", "The format.", "f", default="pretty", choices=("pretty", "json")),
            switch("short", "Print only the number."),
        ),
        usage="[options]",
    ),
    subcommand(
        "pull",
        "Pull the services' images on the nodes. Containers use a changed image after the next `compose up`.",
        (
            switch("ignore-buildable", "Skip the services that have `build`."),
            switch("ignore-pull-failures", "Succeed even if an image cannot be pulled."),
            switch("include-deps", "Also pull the images of the services that these depend on."),
            Flag(
                "policy",
                "always: pull every image. missing: skip images that the nodes already have.",
                default="always",
                choices=("always", "missing"),
            ),
            switch("quiet", "Print no progress.", "q"),
        ),
        "orchestra compose pull && orchestra compose up -d",
    ),
    subcommand(
        "build",
        "Build the services' images with docker, podman or buildah, and push them to the cluster.",
        (
            Flag("build-arg", "A build argument, as NAME=VALUE or NAME; may be repeated.", type="array"),
            Flag(
                "builder",
                "The program that builds (default: $ORCHESTRA_BUILDER, or the first that works).",
                choices=("docker", "podman", "buildah"),
            ),
            switch("no-cache", "Do not use the builder's cache."),
            switch("pull", "Look for newer versions of the base images."),
            switch("quiet", "Print the builder's output only if the build fails.", "q"),
            Flag("ssh", "An SSH agent or key for the build, such as default.", type="array"),
            switch("with-dependencies", "Also build the services that these depend on."),
        ),
    ),
    subcommand(
        "migrate",
        "Move the project over from Docker: stop it there, copy its volumes and images, and start it here.",
        (DRY_RUN,),
        """
        # As root, the copies also keep ACLs and extended attributes
        sudo orchestra compose migrate
        """,
        usage="[options]",
    ),
    _CONFIG,
    subcommand(
        "manifests",
        "Print the project as Kubernetes manifests, with the values of its secrets. It needs no cluster.",
        (Flag("output", "A file to write to, in place of standard output.", "o"),),
        "orchestra compose manifests | kubectl apply -f -",
    ),
    subcommand(
        "files",
        "Write the Compose files, .env and env_files of the project's last `up` into a new folder.",
        (),
        "orchestra compose -p photos files ./photos",
        usage="FOLDER",
    ),
    subcommand(
        "ls",
        "List the Compose projects of the cluster.",
        (
            switch("all", "Also list the projects of which no container runs.", "a"),
            Flag("format", "The format.", default="table", choices=("table", "json")),
            switch("quiet", "Print only the names.", "q"),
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
