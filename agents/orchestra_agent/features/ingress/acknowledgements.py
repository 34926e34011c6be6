"""Delays the acknowledgement of an update from the master until the ingress proxy has applied it.

Unlike in Kubernetes, the SIGTERM for a deleted pod waits, for up to 3 s, until every node has acknowledged
the removal of its endpoint. So delaying the acknowledgement keeps the proxy from sending requests to a pod
that is stopping. The delay has a timeout, in case the proxy hangs.
"""

import asyncio
from collections.abc import Coroutine
from typing import Any, Final

from orchestra.aio.waiting import spawn

# The longest delay. It is shorter than the 3 s that a stopping pod waits for all nodes' acknowledgements.
_WAIT_S: Final = 2.0


class ProxyProgress:
    """Counts the changes to the proxy's configuration that were requested, and how many it has applied."""

    def __init__(self) -> None:
        # The caller increments this for each change. `_applied_changes` is never greater.
        self.requested_changes = 0
        self._applied_changes = 0
        # Set after a timeout. Acknowledgements then skip the wait, until the proxy next applies a change.
        self._is_slow = False
        # Set and replaced whenever `_applied_changes` is updated.
        self._advanced = asyncio.Event()
        # The tasks of `task_until_applied`, which are kept here because asyncio holds tasks only weakly.
        self._waits: set[asyncio.Task[None]] = set()
        # The running tasks of `finish_in_background`.
        self._drains: set[asyncio.Task[None]] = set()

    def finish_in_background(self, drain: Coroutine[Any, Any, None]) -> None:
        """Runs `drain` as a background task, and delays acknowledgements until it ends.

        `drain` waits until the proxy's open requests to removed endpoints have finished. Meanwhile, the
        caller can already apply the next change.
        """
        spawn(drain, "proxy drain", group=self._drains)

    def mark_applied(self, count: int) -> None:
        """Records that the proxy has applied `count` changes, an earlier value of `requested_changes`."""
        self._applied_changes = count
        self._is_slow = False
        self._advanced.set()
        self._advanced = asyncio.Event()

    def task_until_applied(self, other: asyncio.Task[None] | None) -> asyncio.Task[None] | None:
        """Returns a task that ends once `other` has ended and the proxy has applied all changes so far.

        The agent acknowledges an update when the returned task ends. `other` is a task in which another part
        of the agent is still applying that update, or None. The returned task waits at most 2 s for the
        proxy. If there is no need to wait for the proxy, the result is `other`.
        """
        if (self._applied_changes == self.requested_changes and not self._drains) or self._is_slow:
            return other
        return spawn(self._wait(self.requested_changes, other), "proxy update", group=self._waits)

    async def _wait(self, count: int, other: asyncio.Task[None] | None) -> None:
        try:
            async with asyncio.timeout(_WAIT_S):
                while self._applied_changes < count:
                    await self._advanced.wait()
                if self._drains:
                    await asyncio.wait(self._drains)
        except TimeoutError:
            self._is_slow = True
        if other is not None:
            await asyncio.wait([other])
