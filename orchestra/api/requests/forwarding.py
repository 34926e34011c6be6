"""Forwards gRPC calls from a follower to the leader, without decoding the responses.

Only the leader serves the agents' sessions, so only it can serve logs, exec, metrics and the like. A
forwarded call impersonates the original caller. Most methods use this through `leader_service.py`.
"""

import asyncio
import copy
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final, NoReturn

from google.protobuf.descriptor import ServiceDescriptor
from google.protobuf.message import Message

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
    settings for an address, or None for plain text. `hindrance` returns why this master could not start its
    controllers as the leader, or "".

    The methods take the `context` of the incoming gRPC call. If the request did not arrive over gRPC, such as
    one to the REST API, `context` is None, and the leader's errors are raised as ApiErrors.
    """

    def __init__(
        self,
        name: str,
        leader: Callable[[], Leader | None],
        tls: TlsFor = no_tls,
        hindrance: Callable[[], str] = str,
    ) -> None:
        self._hindrance = hindrance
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

    async def ask_master(
        self, address: str, service: ServiceDescriptor, method: str, request: Message, seconds: float
    ) -> bytes:
        """Calls the master at an address, leader or not. Raises: ApiError; TimeoutError after `seconds`."""
        peer = Forwarding(self._name, lambda: Leader(name="", address=address), self._tls)
        try:
            async with asyncio.timeout(seconds):
                return await peer.unary(service, method, request, context=None)
        finally:
            await peer.close()

    async def unary(
        self, service: ServiceDescriptor, method: str, request: Message, context: Context | None
    ) -> bytes:
        """Forwards a unary call; returns the encoded response.

        Raises: Unavailable when there is no leader, it cannot be reached, or this master has just become it.
        """
        async with self._connection(context) as channel:
            seconds_left = _time_left(context)
            response: bytes = await channel.unary_unary(path_of(service.methods_by_name[method]))(
                request.SerializeToString(),
                timeout=UNARY_SECONDS_DEFAULT if seconds_left is None else seconds_left,
                metadata=self._metadata(),
            )
            return response

    async def stream(
        self,
        service: ServiceDescriptor,
        method: str,
        request: Message | AsyncIterator[bytes],
        context: Context | None,
        metadata: Metadata = (),
    ) -> AsyncGenerator[bytes, None]:
        """Forwards a stream with additional `metadata`, and yields its encoded responses.

        `request` is the only request, or the encoded ones of a bidirectional stream. It raises like `unary`.
        """
        path = path_of(service.methods_by_name[method])
        async with self._connection(context) as channel:
            metadata = (*self._metadata(), *metadata)
            seconds = _time_left(context)
            if isinstance(request, Message):
                encoded = request.SerializeToString()
                call = channel.unary_stream(path)(encoded, timeout=seconds, metadata=metadata)
            else:
                call = channel.stream_stream(path)(request, timeout=seconds, metadata=metadata)
            try:
                async for response in call:
                    yield response
            finally:
                call.cancel()

    async def reaches_leader(self, context: Context) -> bool:
        """Whether a call could be forwarded now. It waits for at most REACH_SECONDS."""
        try:
            async with self._connection(context) as channel, asyncio.timeout(REACH_SECONDS):
                await channel.connected()
        except (Unavailable, ConnectionRefusedError, TimeoutError):
            return False
        return True

    @asynccontextmanager
    async def session(self, context: Context, metadata: Metadata = ()) -> AsyncIterator[Call]:
        """Opens a Session stream to the leader, on behalf of the agent that has called this master.

        The stream's messages are serialized protobuf (`bytes`). It raises like `unary`.
        """
        async with self._connection(context) as channel:
            call = channel.stream_stream(_SESSION)(metadata=(*self._metadata(), *metadata))
            try:
                yield call
            finally:
                call.cancel()

    @asynccontextmanager
    async def _connection(self, context: Context | None) -> AsyncIterator[Channel]:
        """Lends the channel to the leader for one call, and passes the call's error on to the caller."""
        channel = await self._acquire(context)
        try:
            yield channel
        except CallError as error:
            # The call refers to its error, so the error's traceback would create a reference cycle.
            await self._raise(error.with_traceback(None), context)
        finally:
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
        if leader is not None and leader.name == self._name:
            if why := self._hindrance():
                raise _unavailable(f"nothing is written or scheduled yet: {why}")
            raise _unavailable("this master has just become the leader and is not ready yet")
        if forwarded_by is not None:
            # Never forward twice: two masters that each consider the other the leader would loop.
            raise _unavailable(
                f"this master does not lead, but {str(forwarded_by)!r} forwarded the call to it"
            )
        if leader is None or not leader.address or self._closed:
            raise _unavailable("no master leads now: check that a majority of them runs")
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
