"""Implements `orchestra debug`, which works like `kubectl debug`.

It adds an ephemeral container to a running pod, or creates a pod with access to a node, and can attach to it.
"""

import secrets
from contextlib import suppress

from orchestra.base.errors import Forbidden, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import QUIET, Flag
from orchestra.cli.pods.attaching import attach_when_running
from orchestra.cli.pods.pod_arguments import pod_named
from orchestra.cli.resources import from_flags
from orchestra.cli.resources.arguments import select
from orchestra.cli.session import Session
from orchestra.objects.codec import to_json
from orchestra.objects.kinds import NODE, POD
from orchestra.pb import core

_SHELL = "sh"
# The characters that Kubernetes uses in generated names.
_SUFFIX_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"


def _random_suffix() -> str:
    return "".join(secrets.choice(_SUFFIX_ALPHABET) for _ in range(5))


def _container_from_flags(session: Session, name: str) -> core.Container:
    """Builds the debug container. Without an image and a command, it runs `sh`.

    Unlike in Kubernetes, the image is optional. Without one, the command must be installed on the node.
    """
    options = session.options
    command = session.trailing_arguments or ([] if options.image else [_SHELL])
    container = from_flags.container(
        name, image=options.image, command=command, env=from_flags.parse_environment(options.env)
    )
    if options.stdin:
        container.stdin = True
    if options.tty:
        container.tty = True
    return container


async def _debug(session: Session) -> int:
    options = session.options
    if len(session.arguments) != 1:
        raise UsageError("one POD or TYPE/NAME is required for debug; the command comes after --")
    if options.tty and not options.stdin:
        raise UsageError("-i/--stdin is required for containers with -t/--tty=true")
    argument = session.arguments[0]
    kind, node_name = select([argument]).targets[0] if "/" in argument else (None, "")
    if kind is NODE:
        pod, container_name = await _create_node_debug_pod(session, node_name)
    else:
        pod, container_name = await _add_ephemeral_container(session, argument)
    if not options.stdin and not options.attach:
        return 0
    timeout_seconds = options.pod_running_timeout
    exit_code = await attach_when_running(
        session, pod, container_name, stdin=options.stdin, tty=options.tty, timeout_seconds=timeout_seconds
    )
    # The exit code is None if it is unknown.
    return exit_code or 0


async def _add_ephemeral_container(session: Session, argument: str) -> tuple[core.Pod, str]:
    """Adds an ephemeral container to a pod. Returns the pod and the container's name."""
    options = session.options
    pod, _named_object = await pod_named(session, argument)
    name = options.container
    if not name:
        name = f"debugger-{_random_suffix()}"
        session.hint(f"Defaulting debug container name to {name}.")
    container = core.EphemeralContainer()
    # Container and EphemeralContainerCommon have the same protobuf fields with the same numbers.
    container.ephemeralContainerCommon.MergeFromString(
        _container_from_flags(session, name).SerializeToString()
    )
    if options.target:
        container.targetContainerName = options.target
    patch = {"spec": {"ephemeralContainers": [to_json(container)]}}
    metadata = pod.metadata
    patched = await session.client.patch(
        POD, metadata.namespace, metadata.name, patch, subresource="ephemeralcontainers"
    )
    return patched, name


async def _create_node_debug_pod(session: Session, node: str) -> tuple[core.Pod, str]:
    """Creates a pod with the node's network, PID and IPC namespaces. Returns it and its container's name."""
    if session.options.target:
        raise UsageError("--target is a container of a pod: a node has none")
    # Fail early if the node does not exist, since the pod would stay pending. But a user who may create the
    # pod need not be allowed to read nodes.
    with suppress(Forbidden):
        await session.client.get(NODE, "", node)
    name = session.options.container or "debugger"
    container = _container_from_flags(session, name)
    container.volumeMounts.add(name="host-root", mountPath="/host")
    pod_name = f"node-debugger-{node}-{_random_suffix()}"
    pod = from_flags.pod(pod_name, session.namespace, container, labels={}, restart_policy="Never")
    pod.spec.nodeName = node
    pod.spec.hostNetwork = pod.spec.hostPID = pod.spec.hostIPC = True
    pod.spec.tolerations.add(operator="Exists")
    pod.spec.volumes.add(name="host-root").volumeSource.hostPath.path = "/"
    session.hint(f"Creating debugging pod {pod.metadata.name} with container {name} on node {node}.")
    return await session.client.create(pod), name


COMMANDS = (
    Command(
        "debug",
        "Debug a running pod with an additional container, or a node with a pod.",
        "(POD | TYPE/NAME | node/NAME) [-it] [--target=CONTAINER] [-c NAME] -- COMMAND [ARG...]",
        (
            Flag("attach", "Print the container's output until it ends (implied by -i).", type="bool"),
            Flag("container", "The new container's name (default: a generated one).", "c"),
            Flag("env", "A variable of the container's environment (NAME=value).", type="array"),
            Flag("image", "The image to run; without one the command runs from the node's files."),
            Flag(
                "pod-running-timeout",
                "How long to wait until the container runs, before attaching.",
                type="duration",
                default=60.0,
            ),
            QUIET,
            Flag("stdin", "Pass standard input to the container, and stay attached.", "i", type="bool"),
            Flag("target", "The container whose processes the new one can see."),
            Flag("tty", "Give the container a terminal.", "t", type="bool"),
        ),
        """
        # A shell that sees the processes of a pod's container
        orchestra debug -it web-5d4f8-x2x9p --target=web -- bash
        # One command
        orchestra debug web-5d4f8-x2x9p --attach -- ss -tlnp
        # A shell on a node, with the node's files in /host
        orchestra debug -it node/pi-kitchen
        """,
        _debug,
        takes_command=True,
    ),
)
