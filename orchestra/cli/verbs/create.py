"""Implements `orchestra create`, which works like `kubectl create`.

With -f it creates the objects in manifests. Its subcommands build one object from flags: those for
Deployments, Namespaces and PriorityClasses are here, and the others are in the modules `create_*.py`.
"""

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import (
    DRY_RUN,
    FIELD_MANAGER,
    FILENAME,
    KUSTOMIZE,
    OUTPUT,
    RECURSIVE,
    SHOW_MANAGED_FIELDS,
    VALIDATE,
    Flag,
)
from orchestra.cli.resources import from_flags
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.session import Session
from orchestra.cli.verbs.create_access import ACCESS_COMMANDS
from orchestra.cli.verbs.create_config import CONFIG_MAP_COMMANDS, SECRET_COMMAND
from orchestra.cli.verbs.create_ingress import INGRESS_COMMANDS
from orchestra.cli.verbs.create_job import JOB_COMMANDS
from orchestra.cli.verbs.create_policy import POLICY_COMMANDS
from orchestra.cli.verbs.create_service import SERVICE_COMMANDS
from orchestra.pb import core, scheduling


async def _create_from_files(session: Session) -> int:
    from orchestra.cli.verbs.create_files import create_from_files

    return await create_from_files(session)


async def _create_deployment(session: Session) -> int:
    options = session.options
    changes = ChangePrinter(session)
    name = from_flags.one_name(session.arguments, subcommand="deployment")
    command = session.trailing_arguments or []
    if not options.image and not command:
        raise UsageError("nothing to run: give a command after --, or --image")
    if len(options.image) > 1 and command:
        raise UsageError("cannot specify multiple --image options and command")
    if options.replicas < 0:
        raise UsageError("--replicas must be 0 or more")
    port = from_flags.parse_port_number(options.port) if options.port else 0
    # Unlike Kubernetes, Orchestra allows a container without an image. It runs an executable on the node.
    containers = [
        from_flags.container(
            from_flags.container_name_for_image(image) or name, image=image, command=command, port=port
        )
        for image in options.image
    ] or [from_flags.container(name, command=command, port=port)]
    await changes.create(from_flags.deployment(name, containers, options.replicas))
    changes.finish()
    return 0


async def _create_namespace(session: Session) -> int:
    changes = ChangePrinter(session)
    namespace = core.Namespace()
    namespace.metadata.name = from_flags.one_name(session.arguments, subcommand="namespace")
    await changes.create(namespace)
    changes.finish()
    return 0


async def _create_priority_class(session: Session) -> int:
    changes = ChangePrinter(session)
    options = session.options
    priority_class = scheduling.PriorityClass(value=options.value)
    priority_class.metadata.name = from_flags.one_name(session.arguments, subcommand="priorityclass")
    if options.global_default:
        priority_class.globalDefault = True
    if options.description:
        priority_class.description = options.description
    if options.preemption_policy:
        priority_class.preemptionPolicy = options.preemption_policy
    await changes.create(priority_class)
    changes.finish()
    return 0


_COMMON_FLAGS = (DRY_RUN, OUTPUT, SHOW_MANAGED_FIELDS, FIELD_MANAGER, VALIDATE)
_DEPLOYMENT_FLAGS = (
    *_COMMON_FLAGS,
    Flag("image", "The image to run; each one gets a container of its own.", type="list"),
    Flag("port", "The port that the container listens on."),
    Flag("replicas", "The number of pods.", short="r", type="int", default=1),
)
_PRIORITY_FLAGS = (
    *_COMMON_FLAGS,
    Flag("value", "The priority of pods in this class. Higher priorities are scheduled first.", type="int"),
    Flag("global-default", "Use this class for pods that name no priority class.", type="bool"),
    Flag("description", "A text that tells users when to use this class."),
    Flag("preemption-policy", "Whether these pods may preempt others: PreemptLowerPriority or Never."),
)
_DEPLOYMENT_EXAMPLE = "orchestra create deployment web --replicas=3 -- python3 server.py"

COMMANDS = (
    Command(
        "create",
        "Create a resource from a file, from standard input, or from flags.",
        usage="(-f FILE | SUBCOMMAND) [options]",
        flags=(*_COMMON_FLAGS, FILENAME, KUSTOMIZE, RECURSIVE),
        examples="""
        # Objects of a file, which must not exist yet
        orchestra create -f web.yaml
        # From flags
        orchestra create namespace shop
        orchestra create deployment web --replicas=3 --port=8080 -- python3 server.py
        orchestra create configmap web --from-file=conf/
        orchestra create secret generic db --from-file=password
        """,
        run=_create_from_files,
        commands=tuple(
            Command(
                f"create {word}",
                "Create a deployment.",
                "NAME [options] -- [COMMAND] [ARG...]",
                _DEPLOYMENT_FLAGS,
                _DEPLOYMENT_EXAMPLE,
                _create_deployment,
                takes_command=True,
            )
            for word in ("deployment", "deploy")
        )
        + tuple(
            Command(
                f"create {word}",
                "Create a namespace.",
                "NAME [options]",
                _COMMON_FLAGS,
                "orchestra create namespace shop",
                _create_namespace,
            )
            for word in ("namespace", "ns")
        )
        + tuple(
            Command(
                f"create {word}",
                "Create a priority class.",
                "NAME --value=NUMBER [options]",
                _PRIORITY_FLAGS,
                "orchestra create priorityclass high --value=1000",
                _create_priority_class,
            )
            for word in ("priorityclass", "pc")
        )
        + (
            *CONFIG_MAP_COMMANDS,
            SECRET_COMMAND,
            *SERVICE_COMMANDS,
            *INGRESS_COMMANDS,
            *ACCESS_COMMANDS,
            *JOB_COMMANDS,
            *POLICY_COMMANDS,
        ),
    ),
)
