"""Sends clients on to another master while this one is out of touch with the group.

Their calls would wait here until they time out. A client that knows only this master is better off waiting,
so only those that send HAS_OTHER_MASTERS are refused.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any, Final

from orchestra.aio.rpc.contract import AccessGuard, Context, Method, Tls
from orchestra.aio.rpc.metadata import HAS_OTHER_MASTERS
from orchestra.aio.rpc.server import TrackedCall, end_call
from orchestra.aio.rpc.status import abort
from orchestra.base.errors import Unavailable
from orchestra.store.replication.health import GroupContact

# These need no other master, and are how an operator learns what is wrong.
_ALWAYS_SERVED: Final = ("/orchestra.api.v1.Cluster/Version", "/orchestra.api.v1.Cluster/Members")
_WATCH: Final = "/orchestra.api.v1.Objects/Watch"


class Deflection:
    """A Guard around another one: checking a caller may need the group, too."""

    def __init__(self, guard: AccessGuard, contact: GroupContact) -> None:
        self._guard = guard
        self._contact = contact
        self._watches: set[asyncio.Task[Any]] = set()
        contact.on_loss.append(self._end_watches)

    @property
    def tls(self) -> Tls | None:
        """The inner guard's."""
        return self._guard.tls

    @property
    def is_open(self) -> bool:
        """The inner guard's."""
        return self._guard.is_open

    def on_renewal(self, renew: Callable[[Tls], None]) -> None:
        """Calls back whenever `tls` changes."""
        self._guard.on_renewal(renew)

    def protect(self, method: Method) -> Method:
        """Returns the method behind the inner guard and this one."""
        method = self._guard.protect(method)
        contact = self._contact
        if method.path in _ALWAYS_SERVED:
            return method
        inner = self._tracked(method) if method.path == _WATCH else method.handler

        def behave(request: Any, context: Context) -> Awaitable[Any]:
            if contact.problem and HAS_OTHER_MASTERS in context.invocation_metadata():
                return _refuse(context, contact.problem)
            return inner(request, context)

        return replace(method, handler=behave)

    def _tracked(self, method: Method) -> Callable[[Any, Context], Awaitable[Any]]:
        async def behave(request: Any, context: Context) -> Any:
            if HAS_OTHER_MASTERS not in context.invocation_metadata():
                return await method.handler(request, context)
            with TrackedCall(self._watches):
                return await method.handler(request, context)

        return behave

    def _end_watches(self) -> None:
        """A watch here would stay silent while the cluster changes. Its client resumes it elsewhere."""
        for task in tuple(self._watches):
            end_call(task)


async def _refuse(context: Context, problem: str) -> None:
    message = f"nothing was done: {problem}. Check `orchestra cluster-info`, then retry"
    await abort(context, Unavailable(message, retry_after_ms=100, not_done=True))
