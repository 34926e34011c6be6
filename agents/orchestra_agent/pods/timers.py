"""Runs the timers of a pod's state machine: each `SetTimer` leads to a `TimerFired`."""

import asyncio
from collections.abc import Callable

from orchestra.base.units import NS_PER_SECOND
from orchestra_agent.pod_model.lifecycle import events, instructions


class Timers:
    """The timers of one pod. `send` is called with a TimerFired when a timer expires."""

    def __init__(self, send: Callable[[events.TimerFired], object]) -> None:
        self._send = send
        # By the timer's purpose and its container, which is "" for a timer of the pod.
        self._running: dict[tuple[events.Timer, str], asyncio.TimerHandle] = {}

    def set(self, timer: instructions.SetTimer) -> None:
        """Starts a timer, which replaces an earlier timer with the same purpose and container."""
        key = (timer.timer, timer.container)
        old = self._running.pop(key, None)
        if old is not None:
            old.cancel()
        fired = events.TimerFired(timer.timer, timer.container, timer.run)
        loop = asyncio.get_running_loop()
        self._running[key] = loop.call_later(timer.after_ns / NS_PER_SECOND, self._fire, key, fired)

    def _fire(self, key: tuple[events.Timer, str], fired: events.TimerFired) -> None:
        self._running.pop(key, None)
        self._send(fired)

    def clear(self) -> None:
        for timer in self._running.values():
            timer.cancel()
        self._running.clear()
