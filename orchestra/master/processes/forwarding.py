"""Passes calls on to the process that runs the control plane, if they have come to another one.

Agents and masters normally connect to that process itself. Those of an older version, and those
that were connected before the master split, have not.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any, Final

from orchestra.aio.rpc.channel import TlsFor, open_channel
from orchestra.aio.rpc.contract import Call, CallError, Channel, Context, Method, Tls
from orchestra.aio.rpc.metadata import FORWARDED_BY, impersonation_metadata
from orchestra.aio.rpc.status import abort, is_from_orchestra
from orchestra.base.errors import Unavailable
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.security.access.calls import CALLER

_AGENTS: Final = f"/{agent.DESCRIPTOR.services_by_name['Agents'].full_name}/"
_OWN_METADATA: Final = "orchestra-"
_RETRY_MS: Final = 100


class Passing:
    """A route for ApiServer.detour. The call goes on in its caller's name, and ends as its caller ends it.

    So the control plane tells an orderly end from a broken stream, as it does without this hop.
    `address` returns where the control plane takes calls, or "".
    """

    def __init__(self, address: Callable[[], str], tls: TlsFor) -> None:
        self._address = address
        self._tls = tls
        self._channel: Channel | None = None
        self._dialled: tuple[str, Tls | None] = "", None

    def __call__(self, method: Method, context: Context) -> Callable[[Any, Context], Awaitable[Any]]:
        """Returns what serves a call: the method itself, unless the call is for the control plane."""
        if method.path.startswith(_AGENTS) or FORWARDED_BY in dict(context.invocation_metadata()):
            return partial(self._pass, method)
        return method.handler

    def _open(self, address: str) -> Channel:
        if self._channel is None or (address, self._tls(address)) != self._dialled:
            # The former channel closes by itself once its last call has ended.
            self._dialled = address, self._tls(address)
            self._channel = open_channel(address, tls=self._dialled[1])
        return self._channel

    async def _pass(self, method: Method, request: Any, context: Context) -> Any:
        if not (address := self._address()):
            await _refuse(context, not_done=True)
        channel = self._open(address)
        user = CALLER.get().user
        kept = [each for each in context.invocation_metadata() if each[0].startswith(_OWN_METADATA)]
        options = {
            "timeout": context.time_remaining(),
            "metadata": (*kept, *impersonation_metadata(user.name, user.groups)),
        }
        # A stream of one request is a unary request on the wire, and likewise for responses.
        call = channel.stream_stream(method.path, _encoded)(**options)
        sending = asyncio.ensure_future(_send(request if method.streams_requests else _one(request), call))
        try:
            last = None
            async for last in call:
                if method.streams_responses:
                    await context.write(last)
            context.set_trailing_metadata(await call.trailing_metadata())
            return None if method.streams_responses else last
        except CallError as error:
            if is_from_orchestra(error):
                await context.abort(error.code, error.details, error.trailing_metadata)
            await _refuse(context, not_done=not error.sent)
        finally:
            call.cancel()
            sending.cancel()


def _encoded(message: Any) -> bytes:
    return message if isinstance(message, bytes) else message.SerializeToString()


async def _one(request: Any) -> AsyncIterator[Any]:
    yield request


async def _send(requests: AsyncIterator[Any], call: Call) -> None:
    # Whichever stream breaks, `_pass` hears of it too: its read fails, or its task is cancelled.
    with contextlib.suppress(CallError):
        async for request in requests:
            await call.write(request)
        await call.done_writing()


async def _refuse(context: Context, *, not_done: bool) -> None:
    why = "the control plane of this master does not run now; retry"
    await abort(context, Unavailable(why, retry_after_ms=_RETRY_MS, not_done=not_done))
