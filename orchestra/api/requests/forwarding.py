"""Forwards gRPC calls from a follower to the leader, without decoding their messages.

Only the leader serves the agents' sessions, so only it can serve logs, exec, metrics and the like. A
forwarded call impersonates the original caller.
"""

import asyncio
import copy
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from typing import Final, NoReturn

from orchestra.aio.rpc.channel import TlsFor, no_tls, open_channel
from orchestra.aio.rpc.contract import Call, CallError, Channel, Context, Metadata, Tls
from orchestra.aio.rpc.limits import SESSION_KEEPALIVE, UNARY_SECONDS_DEFAULT, Keepalive
from orchestra.aio.rpc.metadata import FORWARDED_BY, impersonation_metadata
from orchestra.aio.rpc.services import path_of
from orchestra.aio.rpc.status import from_call_error, is_from_orchestra
from orchestra.base.errors import BadRequest, Unavailable
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.security.access.calls import CALLER
from orchestra.store.kv.election import Leader

# How long a client is told to wait before it retries a call that could not be forwarded.
RETRY_MS: Final = 100
# A working leader accepts a connection within this time.
REACH_SECONDS: Final = 1.0
# Each group is a header field. The leader closes the connection, which all callers share, beyond 1,024.
_GROUPS_MAX: Final = 1000
_SESSION: Final = path_of(agent.DESCRIPTOR.services_by_name["Agents"].methods_by_name["Session"])


class Forwarding:
    """A master's connection to the leader. Deadlines, cancellation and the leader's errors pass through it.

    `name` is this master's name, and `leader` returns the current leader. `tls` returns the current TLS
    settings for an address, or None for plain text.

    The methods take the `context` of the incoming gRPC call. If the request did not arrive over gRPC, such as
    one to the REST API, `context` is None, and the leader's errors are raised as ApiErrors.
    """

    def __init__(self, name: str, leader: Callable[[], Leader | None], tls: TlsFor = no_tls) -> None:
        self._tls = tls
        self._channel_tls: Tls | None = None
        self._name = name
        self._leader = leader
        # The address that `_channel` connects to.
        self._address = ""
        self._channel: Channel | None = None
        # The number of calls on each channel. A channel to an earlier leader closes with its last call.
        self._calls: dict[Channel, int] = {}
        self._closed = False
        self._keepalive = SESSION_KEEPALIVE
        # The copies that `sibling` has made.
        self._siblings: list[Forwarding] = []

    def sibling(self, keepalive: Keepalive) -> "Forwarding":
        """Returns a second `Forwarding`, for a caller that spreads its streams over several connections.

        It opens its own connection to the leader. Closing this object also closes that one.
        """
        sibling = copy.copy(self)
        sibling._channel = None
        sibling._calls = {}
        sibling._siblings = []
        sibling._keepalive = keepalive
        self._siblings.append(sibling)
        return sibling

    def to_address(self, address: str) -> "Forwarding":
        """Returns a connection to the master at this address, leader or not. The caller closes it."""
        return Forwarding(self._name, lambda: Leader(name="", address=address), self._tls)

    async def unary(self, method: str, request: bytes, context: Context | None) -> bytes:
        """Forwards a unary call; returns the encoded response.

        Raises: Unavailable when there is no leader, it cannot be reached, or this master has just become it.
        """
        channel = await self._acquire(context)
        seconds_left = _time_left(context)
        try:
            response: bytes = await channel.unary_unary(method)(
                request,
                timeout=UNARY_SECONDS_DEFAULT if seconds_left is None else seconds_left,
                metadata=self._metadata(),
            )
            return response
        except CallError as error:
            await self._raise(error, context)
        finally:
            await self._release(channel)

    async def stream(
        self, method: str, request: bytes, context: Context | None
    ) -> AsyncGenerator[bytes, None]:
        """Forwards a server-streaming call, and yields the encoded responses. It raises like `unary`."""

        def begin(channel: Channel, caller: Metadata) -> Call:
            return channel.unary_stream(method)(request, timeout=_time_left(context), metadata=caller)

        async with aclosing(self._responses(begin, context)) as responses:
            async for response in responses:
                yield response

    async def bidirectional(
        self, method: str, requests: AsyncIterator[bytes], context: Context | None, metadata: Metadata = ()
    ) -> AsyncGenerator[bytes, None]:
        """Forwards a bidirectional stream, with additional `metadata`. It raises like `unary`."""

        def begin(channel: Channel, caller: Metadata) -> Call:
            return channel.stream_stream(method)(
                requests, timeout=_time_left(context), metadata=(*caller, *metadata)
            )

        async with aclosing(self._responses(begin, context)) as responses:
            async for response in responses:
                yield response

    async def reaches_leader(self, context: Context) -> bool:
        """Whether a call could be forwarded now. It waits for at most REACH_SECONDS."""
        try:
            channel = await self._acquire(context)
        except Unavailable:
            return False
        try:
            async with asyncio.timeout(REACH_SECONDS):
                await channel.connected()
        except (ConnectionRefusedError, TimeoutError):
            return False
        finally:
            await self._release(channel)
        return True

    @asynccontextmanager
    async def session(self, context: Context, metadata: Metadata = ()) -> AsyncIterator[Call]:
        """Opens a Session stream to the leader, on behalf of the agent that has called this master.

        The stream's messages are serialized protobuf (`bytes`). It raises like `unary`.
        """
        channel = await self._acquire(context)
        call = channel.stream_stream(_SESSION)(metadata=(*self._metadata(), *metadata))
        try:
            yield call
        except CallError as error:
            # The call refers to its error, so the error's traceback would create a reference cycle.
            await self._raise(error.with_traceback(None), context)
        finally:
            call.cancel()
            await self._release(channel)

    async def _responses(
        self, begin: Callable[[Channel, Metadata], Call], context: Context | None
    ) -> AsyncGenerator[bytes, None]:
        metadata = self._metadata()
        channel = await self._acquire(context)
        call = begin(channel, metadata)
        try:
            async for response in call:
                yield response
        except CallError as error:
            await self._raise(error, context)
        finally:
            call.cancel()
            await self._release(channel)

    async def close(self) -> None:
        """Ends all forwarded calls."""
        self._closed = True
        channels = set(self._calls)
        if self._channel is not None:
            channels.add(self._channel)
        self._channel = None
        self._address = ""
        self._calls.clear()
        siblings = tuple(self._siblings)
        for channel in channels:
            await channel.close()
        for sibling in siblings:
            await sibling.close()

    def _metadata(self) -> Metadata:
        """Returns the metadata that names this master as the forwarder, and impersonates the caller."""
        user = CALLER.get().user
        if len(user.groups) > _GROUPS_MAX:
            raise BadRequest(
                f"you are in {len(user.groups)} groups, and only the leading master serves this call for a "
                f"user with more than {_GROUPS_MAX}: make the sign-in provider send fewer"
            )
        return ((FORWARDED_BY, self._name), *impersonation_metadata(user.name, user.groups))

    async def _acquire(self, context: Context | None) -> Channel:
        """Returns the channel to the leader, for one call. Pass it to `_release` afterwards."""
        forwarded_by = dict(context.invocation_metadata() if context else ()).get(FORWARDED_BY)
        leader = self._leader()
        if forwarded_by is not None:
            # Never forward twice: two masters that each consider the other the leader would loop.
            raise _unavailable(
                f"this master does not lead, but {str(forwarded_by)!r} forwarded the call to it"
            )
        if leader is None or not leader.address or self._closed:
            raise _unavailable("no master leads now: check that a majority of them runs")
        if leader.name == self._name:
            raise _unavailable("this master has just become the leader and is not ready yet")
        tls = self._tls(leader.address)
        if self._channel is None or (leader.address, tls) != (self._address, self._channel_tls):
            before = self._channel
            self._channel_tls = tls
            self._address = leader.address
            self._channel = open_channel(leader.address, keepalive=self._keepalive, tls=tls)
            if before is not None and before not in self._calls:
                await before.close()
        channel = self._channel
        self._calls[channel] = self._calls.get(channel, 0) + 1
        return channel

    async def _release(self, channel: Channel) -> None:
        other_calls = self._calls.get(channel, 0) - 1
        if other_calls > 0:
            self._calls[channel] = other_calls
            return
        if self._calls.pop(channel, None) is not None and channel is not self._channel:
            await channel.close()

    async def _raise(self, error: CallError, context: Context | None) -> NoReturn:
        """Ends the incoming call with an error, by `context.abort` or by raising an ApiError."""
        # An error that the leader itself has sent, as opposed to a connection error, is passed on unchanged.
        if is_from_orchestra(error):
            if context is None:
                raise from_call_error(error) from None
            await context.abort(error.code, error.details, error.trailing_metadata)
        translated = from_call_error(error, target=self._address)
        if isinstance(translated, Unavailable):
            raise _unavailable(
                f"the leading master cannot be reached: {translated.message}", not_done=not error.sent
            ) from None
        raise translated from None


def _time_left(context: Context | None) -> float | None:
    return None if context is None else context.time_remaining()


def _unavailable(why: str, *, not_done: bool = True) -> Unavailable:
    """Returns a retryable error. `not_done` promises that the call had no effect."""
    return Unavailable(f"{why}; retry", retry_after_ms=RETRY_MS, not_done=not_done)
