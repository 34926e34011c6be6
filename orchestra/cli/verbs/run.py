"""Implements `orchestra run`, which creates a pod with one container from flags, like `kubectl run`.

Unlike with kubectl, --image is optional: without an image, the container runs a program from the node's own
file system.
"""

import asyncio
import contextlib
from typing import Final

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, OUTPUT, QUIET, SHOW_MANAGED_FIELDS, Flag
from orchestra.cli.pods.attaching import attach_when_running
from orchestra.cli.resources import from_flags
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.session import Session
from orchestra.cli.verbs.overrides import OVERRIDE_FLAGS, apply_overrides
from orchestra.client.waiting.watches import wait_until_deleted
from orchestra.objects.kinds import POD
from orchestra.objects.pods.phases import AWAIT_ATTACH
from orchestra.pb import core

# How long --rm waits for the deleted pod to disappear.
_DELETION_WAIT_SECONDS: Final = 5


async def _run(session: Session) -> int:
    options = session.options
    changes = ChangePrinter(session)
    if not session.arguments:
        raise UsageError("NAME is required for run")
    name, *rest = session.arguments
    words = [*rest, *(session.trailing_arguments or [])]
    if not (options.image or words or options.overrides):
        raise UsageError("nothing to run: give a command after --, or --image")
    # Without an image there is no entrypoint that could take arguments.
    as_command = options.command or not options.image
    new_pod = from_flags.pod(
        name,
        session.namespace,
        from_flags.container(
            name,
            image=options.image,
            command=words if as_command else (),
            args=() if as_command else words,
            env=from_flags.parse_environment(options.env),
            port=from_flags.parse_port_number(options.port) if options.port else 0,
        ),
        labels=from_flags.parse_key_values(options.labels, what="label"),
        restart_policy=options.restart,
    )
    new_pod.metadata.annotations.update(from_flags.parse_annotations(options.annotations))
    attaches = options.attach or options.stdin
    if options.rm and not attaches:
        raise UsageError("--rm should only be used for attached containers")
    if attaches and "dry-run" in session.given_flags:
        raise UsageError("--dry-run can't be used with attached containers options (--attach, --stdin)")
    container = new_pod.spec.containers[0]
    if options.stdin:
        container.stdin = container.stdinOnce = True
    if options.tty:
        container.tty = True
    new_pod = apply_overrides(session, new_pod)
    if attaches and new_pod.spec.containers:
        new_pod.metadata.annotations[AWAIT_ATTACH] = new_pod.spec.containers[0].name
    obj = (
        new_pod
        if changes.is_client_dry_run
        else await session.client.create(new_pod, dry_run=changes.is_server_dry_run)
    )
    if attaches:
        return await _run_attached(session, obj)
    changes.report(obj, "created")
    changes.finish()
    return 0


async def _run_attached(session: Session, pod: core.Pod) -> int:
    """Attaches until the container ends. Returns its exit code with --restart=Never, if known, else 0."""
    options = session.options
    metadata = pod.metadata
    try:
        exit_code = await attach_when_running(
            session,
            pod,
            pod.spec.containers[0].name,
            stdin=options.stdin,
            tty=options.tty,
            timeout_seconds=options.pod_running_timeout,
        )
    finally:
        if options.rm:
            await session.client.delete(POD, metadata.namespace, metadata.name, uid=metadata.uid)
            session.hint(f'pod "{metadata.name}" deleted from {metadata.namespace} namespace')
    if exit_code is None or pod.spec.restartPolicy != "Never":
        return 0
    if options.rm:
        # Wait until the pod is gone, since the user's next command may reuse its name. The wait is short,
        # because a finalizer or a second container can delay the deletion.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_DELETION_WAIT_SECONDS):
                await wait_until_deleted(session.client, pod)
    if exit_code:
        session.warn(f"pod {metadata.namespace}/{metadata.name} terminated (exit code {exit_code})")
    return exit_code


COMMANDS = (
    Command(
        name="run",
        summary="Run a pod with one container: a program of the node, or an image.",
        usage="NAME [--image=IMAGE] [options] -- COMMAND [ARG...]",
        flags=(
            Flag("attach", "Print the container's output until it ends (implied by -i).", type="bool"),
            Flag("annotations", "An annotation of the pod (k=v); may be repeated.", type="array"),
            Flag(
                "command",
                "With an image: the words after -- replace its entrypoint, instead of being its arguments.",
                type="bool",
            ),
            DRY_RUN,
            FIELD_MANAGER,
            Flag("env", "A variable of the container's environment (NAME=value).", type="array"),
            Flag("image", "The image to run; without one the command runs from the node's files."),
            Flag("labels", "Labels of the pod (k=v,k=v; default: run=NAME).", "l"),
            OUTPUT,
            *OVERRIDE_FLAGS,
            SHOW_MANAGED_FIELDS,
            Flag(
                "pod-running-timeout",
                "How long to wait until the pod runs, before attaching.",
                type="duration",
                default=60.0,
            ),
            QUIET,
            Flag("rm", "Delete the pod when it ends or you detach.", type="bool"),
            Flag("stdin", "Pass standard input to the container, and stay attached.", "i", type="bool"),
            Flag("tty", "Give the container a terminal.", "t", type="bool"),
            Flag(
                "port",
                "The containerPort. A pod that shares its node's network may get another port, so the "
                "program should listen on the port in the environment variable PORT, which Orchestra sets.",
            ),
            Flag(
                "restart",
                "The pod's restart policy: Always, OnFailure or Never.",
                default="Always",
                choices=("Always", "OnFailure", "Never"),
            ),
        ),
        examples="""
        # A pod that sleeps
        orchestra run sleeper -- sleep 3600
        # Print the manifest of a pod with a variable and a port
        orchestra run web --env=MODE=test --port=8080 --dry-run=client -o yaml -- python3 server.py
        # A command that runs once
        orchestra run once --restart=Never -- sh -c 'echo done'
        # On one node
        orchestra run here --overrides='{"spec": {"nodeName": "n1"}}' -- sleep 3600
        # A shell in a new pod, which is deleted afterwards
        orchestra run -it --rm shell -- bash
        """,
        run=_run,
        takes_command=True,
    ),
)
