"""Forwards gRPC calls for the control plane to its process, in a master that runs as several processes.

An Orchestra cluster consists of masters, which have the store and the API, and of nodes, each with an agent
(like the kubelet). A master's first process, the parent, keeps the store. It may later start child processes:
one for the control plane (here: the scheduler, the controllers and the agents' connections), and others that
serve the API.

The parent accepts all connections, and normally hands those of agents and of other masters to the control
plane's process. But those from an older version of Orchestra, and those opened before the children started,
are served by the parent or by an API child. `parent.py` and `child.py` install a `ControlPlaneForwarder` in
the API server of these processes.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any, Final

from google.protobuf.message import Message

from orchestra.aio.rpc.arrival import ARRIVAL, arrival_of
from orchestra.aio.rpc.channel import TlsFor, open_channel
from orchestra.aio.rpc.contract import Call, CallError, Channel, Context, Method, Tls
from orchestra.aio.rpc.metadata import FORWARDED_BY, impersonation_metadata
from orchestra.aio.rpc.status import abort, is_from_orchestra
from orchestra.base.errors import Unavailable
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.security.access.calls import CALLER

_AGENTS_PATH_PREFIX: Final = f"/{agent.DESCRIPTOR.services_by_name['Agents'].full_name}/"
_SESSION_PATH: Final = f"{_AGENTS_PATH_PREFIX}Session"
# Only metadata whose key has this prefix is forwarded.
_METADATA_PREFIX: Final = "orchestra-"
_RETRY_MS: Final = 100


class ControlPlaneForwarder:
    """Chooses the handler of each call: the local handler, or a proxy to the control plane's process.

    A forwarded call impersonates the client. If the client finishes sending, the forwarded call is
    half-closed. If the client cancels, the forwarded call is cancelled.

    `address` returns the address at which the control plane accepts calls, or "" while it does not run.
    `tls` returns the current TLS settings for calls to an address, or None for plain text.
    """

    def __init__(self, address: Callable[[], str], tls: TlsFor) -> None:
        self._address = address
        self._tls = tls
        self._channel: Channel | None = None
        # The address and the TLS settings with which `_channel` was opened.
        self._channel_key: tuple[str, Tls | None] = "", None

    def __call__(self, method: Method, context: Context) -> Callable[[Any, Context], Awaitable[Any]]:
        """Returns the handler for a call. Calls of agents, and calls from other masters, are forwarded."""
        # FORWARDED_BY marks a call that another master has passed on, because only the leader can serve it.
        if method.path.startswith(_AGENTS_PATH_PREFIX) or FORWARDED_BY in dict(context.invocation_metadata()):
            return partial(self._forward, method)
        return method.handler

    def _channel_to(self, address: str) -> Channel:
        if self._channel is None or (address, self._tls(address)) != self._channel_key:
            # The former channel closes by itself once its last call has ended.
            self._channel_key = address, self._tls(address)
            self._channel = open_channel(address, tls=self._channel_key[1])
        return self._channel

    async def _forward(self, method: Method, request: Any, context: Context) -> Any:
        if not (address := self._address()):
            await _refuse(context, not_done=True)
        channel = self._channel_to(address)
        # CALLER is a context variable with the authenticated caller of the current call.
        user = CALLER.get().user
        metadata = [each for each in context.invocation_metadata() if each[0].startswith(_METADATA_PREFIX)]
        if method.path == _SESSION_PATH and not {ARRIVAL, FORWARDED_BY} & dict(metadata).keys():
            metadata += arrival_of(context, master="", is_relayed=False).metadata()
        options = {
            "timeout": context.time_remaining(),
            "metadata": (*metadata, *impersonation_metadata(user.name, user.groups)),
        }
        # On the wire, a unary request or response is a stream of one message. So this serves unary calls too.
        call = channel.stream_stream(method.path, request_serializer=_encoded)(**options)
        sending = asyncio.ensure_future(
            _send(request if method.streams_requests else _stream_of_one(request), call)
        )
        try:
            last = None
            async for last in call:
                if method.streams_responses:
                    await context.write(last)
            context.set_trailing_metadata(await call.trailing_metadata())
            return None if method.streams_responses else last
        except CallError as error:
            # An error that the control plane's server has sent is passed on. Any other is a transport error,
            # in which `sent` is False if the server has certainly not processed the request.
            if is_from_orchestra(error):
                await context.abort(error.code, error.details, error.trailing_metadata)
            await _refuse(context, not_done=not error.sent)
        finally:
            call.cancel()
            sending.cancel()


def _encoded(message: "bytes | Message") -> bytes:
    return message if isinstance(message, bytes) else message.SerializeToString()


async def _stream_of_one(request: object) -> AsyncIterator[object]:
    yield request


async def _send(requests: AsyncIterator[object], call: Call) -> None:
    # A CallError can be ignored here. If `call` fails, `_forward` gets the error when it reads the responses.
    # If the client's call fails, the task of `_forward` is cancelled.
    with contextlib.suppress(CallError):
        async for request in requests:
            await call.write(request)
        await call.done_writing()


async def _refuse(context: Context, *, not_done: bool) -> None:
    """Fails the call as Unavailable. If `not_done` is True, the client is told that it had no effect."""
    why = "the control plane of this master does not run now; retry"
    await abort(context, Unavailable(why, retry_after_ms=_RETRY_MS, not_done=not_done))
