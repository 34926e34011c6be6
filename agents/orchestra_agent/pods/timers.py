"""The timers of a pod's state machine."""

import asyncio
from collections.abc import Callable

from orchestra_agent.pod_model.lifecycle import events, instructions
from orchestra_agent.pod_model.lifecycle.plans import NS


class Timers:
    """Sends TimerFired when a timer is over. There is one timer of each kind per container."""

    def __init__(self, tell: Callable[[events.TimerFired], object]) -> None:
        self._tell = tell
        self._running: dict[tuple[events.Timer, str], asyncio.TimerHandle] = {}

    def set(self, timer: instructions.SetTimer) -> None:
        """Starts a timer, in place of an older one of the same kind and container."""
        key = (timer.timer, timer.container)
        old = self._running.pop(key, None)
        if old is not None:
            old.cancel()
        fired = events.TimerFired(timer.timer, timer.container, timer.run)
        loop = asyncio.get_running_loop()
        self._running[key] = loop.call_later(timer.after_ns / NS, self._fire, key, fired)

    def _fire(self, key: tuple[events.Timer, str], fired: events.TimerFired) -> None:
        self._running.pop(key, None)
        self._tell(fired)

    def clear(self) -> None:
        """Cancels all timers."""
        for timer in self._running.values():
            timer.cancel()
        self._running.clear()
