"""Implements `orchestra compose run`, which runs a command in a new container of a service.

The container is in a *one-off* pod, made from the service's template. It has the service's volumes, variables
and networks. It lacks the service's label, so it gets neither the service's name nor its published ports.
"""

import asyncio
import contextlib
import os
import shlex
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from orchestra.base.errors import NotFound, OrchestraError, Reported, UsageError
from orchestra.cli.compose import workloads
from orchestra.cli.compose.deploying import Update, UpdateOptions, apply_object, prepare
from orchestra.cli.compose.exec import variables_of, wants_terminal
from orchestra.cli.compose.projects import (
    DeployedProject,
    Workload,
    progress_of,
    read_with_selection,
    with_dependencies,
)
from orchestra.cli.compose.startup import STARTING, Expectations, StartupTracker, observe_one_off
from orchestra.cli.compose.up import apply_with_progress, image_policy
from orchestra.cli.compose.waiting import failure_lines, wait_for_services
from orchestra.cli.local.on_demand import ensure_cluster
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.pods.attaching import attach_when_running
from orchestra.cli.pods.terminal import stdin_descriptor
from orchestra.cli.session import Session
from orchestra.compose.containers import ONE_OFF_LABEL, list_containers
from orchestra.compose.conversion import SERVICE_LABEL
from orchestra.compose.conversion.containers import literal
from orchestra.objects.kinds import POD
from orchestra.objects.pods import start_order
from orchestra.objects.pods.docker_options import format_options, parse_options
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.pods.lifecycle.attached_runs import AWAIT_ATTACH
from orchestra.pb import core, networking

_POLL_SECONDS: Final = 0.1
_ATTACH_SECONDS: Final = 60.0


class Overrides(NamedTuple):
    """What the command line changes in a service's container. An empty value changes nothing."""

    command: Sequence[str] = ()
    # An empty list removes the image's entrypoint, and None keeps it.
    entrypoint: Sequence[str] | None = None
    variables: Mapping[str, str] = {}
    user: str = ""
    working_dir: str = ""


async def run_run(session: Session) -> int:
    options = session.options
    if not session.arguments:
        raise UsageError("name a service, as in: orchestra compose run --rm web sh")
    if options.detach and options.rm:
        raise UsageError("--rm does not go with --detach: `orchestra compose down` removes the pod")
    overrides = _overrides_of(session)
    project, (service, *_) = read_with_selection(session, session.arguments)
    dependencies = [] if options.no_deps else with_dependencies(project, [service])[1:]
    await ensure_cluster(session, out=session.err)
    progress = progress_of(session, is_quiet=options.quiet)
    update = await prepare(
        session,
        session.client,
        project,
        progress,
        services=[service, *dependencies],
        images=image_policy(session),
        options=UpdateOptions(remove_orphans=options.remove_orphans),
    )
    template = _template_of(update, service)
    name = options.name or f"{update.conversion.services[service].container[:40]}-run-{os.urandom(4).hex()}"
    pod = one_off_pod(template, name, update.deployed.namespace, overrides, waits=bool(dependencies))
    stdin = options.interactive and not options.detach
    container = pod.spec.containers[0]
    container.stdin = container.stdinOnce = stdin
    container.tty = stdin and wants_terminal(session, stdin_descriptor())
    if not options.detach:
        pod.metadata.annotations[AWAIT_ATTACH] = container.name
    if options.remove_orphans:
        await workloads.delete(update.deployed, update.removed_orphans(), None)
    if dependencies:
        await apply_with_progress(
            replace(update, services=[each for each in update.services if each != service]), progress
        )
    for obj in update.conversion.objects_for([service]):
        if not isinstance(obj, Workload | core.Service | networking.Ingress):
            await apply_object(session.client, obj)
    pod = await session.client.create(pod)
    is_kept = False
    try:
        if dependencies:
            await wait_for_services(update.deployed, dependencies, Expectations(), progress)
        await _wait_until_started(update.deployed, pod, progress)
        is_kept = not options.rm
        if options.detach:
            session.print_line(name)
            return 0
        code = await attach_when_running(
            session, pod, container.name, stdin=stdin, tty=container.tty, timeout_seconds=_ATTACH_SECONDS
        )
    except asyncio.CancelledError:
        # Docker passes Ctrl-C on to the command.
        is_kept = False
        raise
    finally:
        if not is_kept:
            with contextlib.suppress(NotFound):
                await session.client.delete(POD, pod.metadata.namespace, name, uid=pod.metadata.uid)
    if options.rm:
        # The next command may list the containers, or use the same --name.
        await workloads.delete(update.deployed, [pod], None)
    if code is None:
        raise OrchestraError(f"the connection to {name} has ended before the command")
    return code


def _overrides_of(session: Session) -> Overrides:
    options = session.options
    try:
        entrypoint = shlex.split(options.entrypoint) if "entrypoint" in session.given_flags else None
    except ValueError as error:
        raise UsageError(f"--entrypoint: {error}") from None
    return Overrides(
        session.trailing_arguments or (), entrypoint, variables_of(session), options.user, options.workdir
    )


def _template_of(update: Update, service: str) -> core.PodTemplateSpec:
    services = update.conversion.services
    others = [
        name for name, each in services.items() if name != service and each.label == services[service].label
    ]
    if others:
        raise OrchestraError(
            f"{service} shares its pod with {', '.join(others)}, so it cannot run alone: "
            "use `orchestra compose exec`"
        )
    found = (obj for obj in update.conversion.objects_for([service]) if isinstance(obj, Workload))
    return next(found).spec.template


def one_off_pod(
    template: core.PodTemplateSpec, name: str, namespace: str, overrides: Overrides, *, waits: bool
) -> core.Pod:
    """Returns a pod that runs a service's container once. With `waits`, it waits for the dependencies."""
    pod = core.Pod(metadata=template.metadata, spec=template.spec)
    metadata = pod.metadata
    metadata.name = name
    metadata.namespace = namespace
    metadata.labels[ONE_OFF_LABEL] = "true"
    for key in (SERVICE_LABEL, start_order.CONFIG_HASH_LABEL):
        metadata.labels.pop(key, None)
    metadata.annotations.pop(start_order.EXCLUSIVE, None)
    if not waits or start_order.DEPENDS_ON not in metadata.annotations:
        metadata.annotations.pop(start_order.DEPENDS_ON, None)
        del pod.spec.schedulingGates[:]
    pod.spec.restartPolicy = "Never"
    container = pod.spec.containers[0]
    container.ClearField("restartPolicy")
    all_options = parse_options(metadata.annotations[DOCKER_OPTIONS])
    options = all_options[container.name]
    options["healthcheck"] = {"test": ["NONE"]}
    if overrides.entrypoint is not None:
        container.command[:] = map(literal, overrides.entrypoint)
        options["ignoreEntrypoint"] = not overrides.entrypoint
    if overrides.command or overrides.entrypoint is not None:
        container.args[:] = map(literal, overrides.command)
    if overrides.user:
        options["user"] = overrides.user
    if overrides.working_dir:
        container.workingDir = overrides.working_dir
    kept = [each for each in container.env if each.name not in overrides.variables]
    added = [core.EnvVar(name=key, value=literal(value)) for key, value in overrides.variables.items()]
    del container.env[:]
    container.env.extend([*kept, *added])
    metadata.annotations[DOCKER_OPTIONS] = format_options(all_options)
    return pod


async def _wait_until_started(deployed: DeployedProject, pod: core.Pod, progress: ProgressPrinter) -> None:
    """Waits until the pod's container runs or has run. Raises: Reported."""
    tracker = StartupTracker()
    began = time.monotonic()
    while True:
        current = await deployed.client.get(POD, deployed.namespace, pod.metadata.name)
        status = observe_one_off(list_containers([current])[0])
        if status is None:
            progress.clear()
            return
        verdict = tracker.evaluate([status], time.monotonic())
        if verdict.failed:
            progress.clear()
            raise Reported(await failure_lines(deployed, verdict.failed))
        if status.text != STARTING:
            progress.show(f"{status.subject}  {status.text}")
        await asyncio.sleep(min(1.0, _POLL_SECONDS + (time.monotonic() - began) / 20))
