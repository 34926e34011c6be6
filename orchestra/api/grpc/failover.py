"""Makes gRPC clients fail over to another master while this master is cut off from the masters' Raft group.

A master that has no Raft leader, or lags far behind it, would let calls wait until they time out. So it
refuses them at once, and ends open watches. That applies only to clients that send the metadata
HAS_OTHER_MASTERS: a client that knows only this master is better off waiting.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any, Final

from orchestra.aio.rpc.contract import AccessGuard, Context, LocalAccess, Method, Tls
from orchestra.aio.rpc.metadata import HAS_OTHER_MASTERS
from orchestra.aio.rpc.server import TrackedCall, end_call
from orchestra.aio.rpc.status import abort
from orchestra.base.errors import Unavailable
from orchestra.store.replication.health import GroupContact

# These methods need no other master, and operators use them to find out what is wrong.
# The last two may be about the very fault that cuts this master off.
_ALWAYS_SERVED: Final = (
    "/orchestra.api.v1.Cluster/Version",
    "/orchestra.api.v1.Cluster/Members",
    "/orchestra.faults.v1.Faults/Get",
    "/orchestra.faults.v1.Faults/Undo",
)
_WATCH: Final = "/orchestra.api.v1.Objects/Watch"


class FailoverGuard:
    """An AccessGuard that refuses calls while this master is cut off, and otherwise delegates to `guard`.

    It runs before the inner guard, because authenticating and authorizing a caller may need the Raft group,
    too.
    """

    def __init__(self, guard: AccessGuard, contact: GroupContact) -> None:
        self._guard = guard
        self._contact = contact
        # The tasks that serve the open watches of clients that can fail over.
        self._watches: set[asyncio.Task[Any]] = set()
        contact.on_loss.append(self._end_watches)

    @property
    def tls(self) -> Tls | None:
        return self._guard.tls

    @property
    def is_open(self) -> bool:
        return self._guard.is_open

    @property
    def local_access(self) -> LocalAccess | None:
        return self._guard.local_access

    def on_renewal(self, renew: Callable[[Tls], None]) -> None:
        self._guard.on_renewal(renew)

    def protect(self, method: Method) -> Method:
        """Returns the method, wrapped first by the inner guard and then by this one."""
        method = self._guard.protect(method)
        contact = self._contact
        if method.path in _ALWAYS_SERVED:
            return method
        inner = self._tracking_handler(method) if method.path == _WATCH else method.handler

        def handle(request: Any, context: Context) -> Awaitable[Any]:
            if contact.problem and HAS_OTHER_MASTERS in context.invocation_metadata():
                return _refuse(context, contact.problem)
            return inner(request, context)

        return replace(method, handler=handle)

    def _tracking_handler(self, method: Method) -> Callable[[Any, Context], Awaitable[Any]]:
        """Returns a handler that adds a watch to `_watches` while it runs, if its client can fail over."""

        async def handle(request: Any, context: Context) -> Any:
            if HAS_OTHER_MASTERS not in context.invocation_metadata():
                return await method.handler(request, context)
            with TrackedCall(self._watches):
                return await method.handler(request, context)

        return handle

    def _end_watches(self) -> None:
        """Cancels the open watches, which would miss the cluster's changes.

        `end_call` makes their clients get UNAVAILABLE, so that they resume the watches at another master.
        """
        for task in tuple(self._watches):
            end_call(task)


async def _refuse(context: Context, problem: str) -> None:
    message = f"nothing was done: {problem}. Check `orchestra cluster-info`, then retry"
    await abort(context, Unavailable(message, retry_after_ms=100, not_done=True))
