"""Implements `orchestra compose kill`, `pause` and `unpause`."""

import os
from collections.abc import Sequence
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.cli.session import Session
from orchestra.features.compose.commands.control import watching
from orchestra.features.compose.commands.control.stopping import stop_services
from orchestra.features.compose.commands.control.watching import NODE_SECONDS, send
from orchestra.features.compose.commands.projects import DeployedProject, find_project, progress_of
from orchestra.features.compose.containers import ServiceContainer
from orchestra.features.compose.requests import container_patches
from orchestra.objects.pods.lifecycle import states
from orchestra.objects.pods.lifecycle.requests import SIGNAL_PREFIX
from orchestra.objects.pods.phases import NO_RESTART, PAUSE_FAILED_REASON, PAUSED, STATE_PREFIX
from orchestra.objects.pods.signals import SIGNALS
from orchestra.pb import core

# A container that exits after one of these, or after its stop signal, is not restarted.
_ENDING_SIGNALS: Final = ("SIGINT", "SIGQUIT", "SIGTERM")


def signal_name(text: str) -> str:
    """Returns the name of a signal that is written like hup, SIGHUP or 1. Raises: OrchestraError."""
    name = f"SIG{text.upper().removeprefix('SIG')}"
    for candidate, number in SIGNALS.items():
        if name == candidate or text == str(number):
            return candidate
    raise OrchestraError(f'"{text}" is no signal: write it like SIGHUP, HUP or 1')


async def run_kill(session: Session) -> int:
    signal = signal_name(session.options.signal)
    deployed, project = await find_project(session, session.arguments)
    services = session.arguments
    if project is not None and not services and not session.options.remove_orphans:
        services = [*project.model["services"], *project.disabled_services]
    progress = progress_of(session)
    containers = watching.service_containers(await deployed.pods(), services)
    containers = [each for each in containers if each.state in ("running", "paused", "restarting")]
    if not containers:
        progress.say("No container to kill")
    elif signal == "SIGKILL":
        await stop_services(deployed, {each.service for each in containers}, progress, 0, outcome="Killed")
    else:
        await _send_signal(deployed, containers, signal)
        for each in containers:
            progress.say(f"Container {each.title}  Sent {signal}")
    return 0


async def _send_signal(
    deployed: DeployedProject, containers: Sequence[ServiceContainer], signal: str
) -> None:
    request = f"{signal} {os.urandom(8).hex()}"

    def must_stay_down(container: ServiceContainer) -> bool:
        is_restarted = (container.spec.restartPolicy or container.pod.spec.restartPolicy) != "Never"
        return is_restarted and signal in (*_ENDING_SIGNALS, container.spec.lifecycle.stopSignal)

    def is_sent(container: ServiceContainer) -> bool:
        return _answer(container).message == request or container.state == "exited"

    await send(deployed, container_patches(filter(must_stay_down, containers), {STATE_PREFIX: NO_RESTART}))
    await send(deployed, container_patches(containers, {SIGNAL_PREFIX: request}))
    await watching.wait_for_each(
        deployed, containers, is_sent, seconds=NODE_SECONDS, failure="has not got the signal"
    )


def _answer(container: ServiceContainer) -> core.PodCondition:
    return states.state_condition(container.pod, container.spec.name) or core.PodCondition()


async def run_pause(session: Session) -> int:
    deployed, _ = await find_project(session, session.arguments)
    containers = watching.service_containers(await deployed.pods(), session.arguments)
    running = [each for each in containers if each.state == "running"]
    await send(deployed, container_patches(running, {STATE_PREFIX: PAUSED}))

    def has_failed(container: ServiceContainer) -> bool:
        return _answer(container).reason == PAUSE_FAILED_REASON

    answered = await watching.wait_for_each(
        deployed,
        running,
        lambda each: each.state in ("paused", "exited") or has_failed(each),
        seconds=NODE_SECONDS,
        failure="has not paused",
    )
    for each in answered:
        if each.state == "paused":
            progress_of(session).say(f"Container {each.title}  Paused")
    if failed := list(filter(has_failed, answered)):
        await send(deployed, container_patches(failed, {STATE_PREFIX: None}))
        raise OrchestraError(f"{failed[0].title} cannot be paused: {_answer(failed[0]).message}")
    return 0


async def run_unpause(session: Session) -> int:
    deployed, _ = await find_project(session, session.arguments)
    containers = watching.service_containers(await deployed.pods(), session.arguments)
    paused = [each for each in containers if each.state == "paused"]
    progress = progress_of(session)
    await send(deployed, container_patches(paused, {STATE_PREFIX: None}))
    for each in await watching.wait_for_each(
        deployed, paused, lambda each: each.state != "paused", seconds=NODE_SECONDS, failure="is still paused"
    ):
        progress.say(f"Container {each.title}  Unpaused")
    if not paused:
        progress.say("No container is paused")
    return 0
