"""Reports the progress and the failures of image pulls while a command waits for pods.

Unlike a kubelet, an Orchestra node publishes a pull's progress in the message of the container's waiting
state: `pulling image "web": 1.5 of 9.0 MB`.
"""

import asyncio
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from orchestra.base.errors import ApiError, Forbidden
from orchestra.base.log import get_logger
from orchestra.objects.pods.images import PULL_FAILURES, megabytes_pulled
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.client.client import Client

log = get_logger("cli")
_PROGRESS_INTERVAL_SECONDS: Final = 1.0
_RETRY_SECONDS: Final = 1.0


class PullReporter:
    """Watches the image pulls of pods, and reports them to three callbacks.

    `show` gets the progress at most once a second, and `failed` gets each distinct error message once.
    `advanced` is called whenever more bytes have arrived, so that the caller can extend its timeout.
    """

    def __init__(
        self,
        show: Callable[[str], None],
        failed: Callable[[str], None],
        advanced: Callable[[], None] = lambda: None,
    ) -> None:
        self._show = show
        self._failed = failed
        self._advanced = advanced
        # The most megabytes seen so far, by node and by the start of the message (`pulling image "web"`).
        # Only a new maximum counts as progress, so that a pull that keeps restarting does not.
        self._megabytes_max: dict[tuple[str, str], float] = {}
        self._reported_failures: set[str] = set()
        # The monotonic time from which `show` may be called again.
        self._next_progress_at = 0.0

    async def watch(self, client: "Client", namespace: str, labels: str = "") -> None:
        """Watches the pods that match the selector `labels`, until it is cancelled.

        It raises no ApiError, since this is only a display.
        """
        while True:
            try:
                async with client.watch("pods", namespace, labels=labels) as events:
                    async for event in events:
                        # A bookmark has no object.
                        if event.obj is not None and event.type != "DELETED":
                            self.observe(event.obj, time.monotonic())
            except ApiError as error:
                log.debug("cannot follow the pulls of pods", error=error)
                if isinstance(error, Forbidden):
                    # Retrying is useless. But returning would end the command's wait too early, because
                    # the caller races this method against that wait. So sleep until cancelled.
                    await asyncio.Event().wait()
            await asyncio.sleep(_RETRY_SECONDS)

    def observe(self, pod: core.Pod, now: float) -> None:
        """Reports what is new in a pod's status. `now` is the monotonic time in seconds."""
        if pod.metadata.HasField("deletionTimestamp"):
            return
        where = f"pod/{pod.metadata.name}"
        for container in (*pod.status.initContainerStatuses, *pod.status.containerStatuses):
            reason = container.state.waiting.reason
            message = container.state.waiting.message
            key = pod.spec.nodeName, message.rpartition(": ")[0]
            if reason in PULL_FAILURES and message not in self._reported_failures:
                self._reported_failures.add(message)
                self._failed(f"{where}: {reason}: {message}")
            elif (arrived := megabytes_pulled(message)) > self._megabytes_max.get(key, 0):
                self._megabytes_max[key] = arrived
                self._advanced()
                if now >= self._next_progress_at:
                    self._next_progress_at = now + _PROGRESS_INTERVAL_SECONDS
                    self._show(f"{where}: {message}")
