"""Turns the annotations that restart, stop, pause and signal containers into events and system calls."""

import asyncio
import contextlib
import fcntl
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.lifecycle import requests
from orchestra.objects.pods.phases import requested_state, requests_restart
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import events, instructions
from orchestra_agent.pod_model.lifecycle.states import PodState
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.volumes import freezer

# A process that waits for a hanging disk cannot be frozen.
_FREEZE_SECONDS_MAX: Final = 10.0


def requested_states(pod: core.Pod, state: PodState) -> events.StatesRequested:
    timeout = requests.stop_timeout_seconds(pod.metadata.annotations)
    names = [each.plan.name for each in state.containers if each.plan.has_docker_options]
    return events.StatesRequested(
        {name: requested_state(pod, name) for name in names},
        None if timeout is None else timeout * NS_PER_SECOND,
    )


def requested_restarts(old: core.Pod, new: core.Pod, state: PodState) -> list[events.UserRequestedRestart]:
    return [
        events.UserRequestedRestart(each.plan.name, each.run)
        for each in (*state.init_containers, *state.app_containers)
        if not each.plan.is_regular_init
        and requests_restart(old.metadata.annotations, new.metadata.annotations, each.plan.name)
    ]


def requested_signals(old: core.Pod, new: core.Pod, state: PodState) -> Iterator[events.SignalSent]:
    """Yields each signal that is to be sent, as the event that follows it."""
    for container in state.containers:
        key = requests.SIGNAL_PREFIX + container.plan.name
        request = new.metadata.annotations.get(key, "")
        if container.plan.has_docker_options and request not in ("", old.metadata.annotations.get(key)):
            yield events.SignalSent(container.plan.name, container.run, request)


class ProcessControl:
    """Signals, freezes and thaws the containers of one pod, in the order of the calls."""

    def __init__(self, uid: str, context: WorkerContext) -> None:
        self._uid = uid
        self._context = context
        self._order = asyncio.Lock()

    async def send_signal(self, signal: events.SignalSent) -> None:
        """Signals a container's main process. Unlike a stop signal, it does nothing if it is ignored."""
        async with self._order:
            proc = await self._context.runtime.proc_directory(f"{self._uid}/{signal.container}/{signal.run}")
            number = requests.signal_of(signal.request)
            if not proc or number is None:
                return
            # The container may exit at any moment.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                fd = os.open(proc, os.O_RDONLY | os.O_DIRECTORY)
                try:
                    syscalls.pidfd_send_signal(fd, number)
                finally:
                    os.close(fd)

    async def set_frozen(self, instruction: instructions.SetFrozen) -> events.FreezerChanged:
        name = instruction.container
        run = instruction.run
        error = ""
        async with self._order:
            proc = await self._context.runtime.proc_directory(f"{self._uid}/{name}/{run}")
            freezer_file = freezer.freezer_file_in(proc) if proc else ""
            if not instruction.is_frozen:
                freezer.thaw(filter(None, [freezer_file]))
            elif not freezer_file:
                error = "the node's agent may not use the cgroup freezer"
            else:
                lock = self._context.settings.data_dir / freezer.LOCK_FILE
                error = await asyncio.to_thread(_freeze, freezer_file, lock)
        return events.FreezerChanged(name, run, instruction.is_frozen and not error, error)


def _freeze(freezer_file: str, lock: Path) -> str:
    """Freezes a container. Returns why that has failed, or "". It blocks."""
    try:
        with open(os.open(lock, os.O_RDWR | os.O_CREAT, 0o600)) as file:
            # A volume copy that has frozen the container thaws it when it ends.
            fcntl.flock(file, fcntl.LOCK_EX)
            deadline = time.monotonic() + _FREEZE_SECONDS_MAX
            while time.monotonic() < deadline:
                freezer.freeze(freezer_file)
                if freezer.is_frozen(freezer_file):
                    return ""
                time.sleep(0.005)
        error = f"its processes have not paused within {_FREEZE_SECONDS_MAX:.0f} s"
    except OSError as failure:
        error = f"the cgroup freezer has failed: {failure.strerror}"
    freezer.thaw([freezer_file])
    return error
