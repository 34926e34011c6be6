"""Adapts a channel of grpcio's synchronous API to the interface `Channel` of `rpc.contract`.

Unlike `grpc.aio`, whose poller thread belongs to the whole process and is missing after a fork, that API
works in a forked child, if the child opens channels of its own and no call was open during the fork.
"""

import asyncio
import socket
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, Self

import grpc

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import CallError, Channel, Code, Metadata, Tls
from orchestra.aio.rpc.daemon_thread import DaemonThread
from orchestra.aio.rpc.grpcio.arguments import channel_arguments
from orchestra.aio.rpc.grpcio.process_state import was_forked_during_a_call
from orchestra.aio.rpc.grpcio.threaded_call import ThreadedCall
from orchestra.aio.rpc.limits import CLIENT_KEEPALIVE, REQUEST_BYTES_MAX, Keepalive
from orchestra.base.system.portability import IS_LINUX

# Every server of ours answers this method at once, without credentials.
_HEALTH_CHECK: Final = "/grpc.health.v1.Health/Check"
# Three years. grpcio takes a deadline that overflows, such as infinity, for one in the past.
_TIMEOUT_SECONDS_MAX: Final = 1e8


def open_threaded_channel(target: str, *, keepalive: Keepalive | None, tls: Tls | None) -> Channel:
    """Returns a ThreadedChannel, or one of our own engine where grpcio cannot be used."""
    keepalive = keepalive or CLIENT_KEEPALIVE
    # Only our own engine follows a master's offer of its local socket.
    may_need_local_socket = IS_LINUX and (tls is None or tls.prefers_local)
    if may_need_local_socket or was_forked_during_a_call():
        from orchestra.aio.rpc.native.channel import Http2Channel

        return Http2Channel(target, keepalive=keepalive, request_bytes_max=REQUEST_BYTES_MAX, tls=tls)
    return ThreadedChannel(target, keepalive=keepalive, tls=tls)


class ThreadedChannel:
    """A connection to one server. Its event loop must never close. `_registered_method` is ignored.

    It resolves a host name once, and with the system's resolver, because grpcio's knows no mDNS names.

    With `tls.server_name`, grpcio also accepts a certificate that has no alternative names and that name as
    its Common Name. A user may have such a certificate, but its extended key usage excludes servers.

    Raises: UsageError for certificates that cannot be used.
    """

    def __init__(self, target: str, *, keepalive: Keepalive, tls: Tls | None = None) -> None:
        self._target = target
        self._keepalive = keepalive
        self._credentials = None if tls is None else _credentials_of(tls)
        self._options = channel_arguments(self._keepalive, REQUEST_BYTES_MAX)
        if tls is not None and tls.server_name:
            self._options.append(("grpc.ssl_target_name_override", tls.server_name))
        elif not target.startswith("unix:"):
            self._options.append(("grpc.default_authority", target))
        # The first call opens it.
        self._channel: grpc.Channel | None = None
        self._opening = asyncio.Lock()
        self._calls: set[ThreadedCall] = set()
        self._is_closed = False
        # Whether `connected` has succeeded. grpcio's synchronous API cannot be asked for the state.
        self.is_connected = False

    def unary_unary(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> Callable[..., ThreadedCall]:
        method = (path, request_serializer, response_deserializer)
        return partial(self._call, lambda channel: channel.unary_unary(*method).future, False)

    def unary_stream(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> Callable[..., ThreadedCall]:
        method = (path, request_serializer, response_deserializer)
        return partial(self._call, lambda channel: channel.unary_stream(*method), False)

    def stream_unary(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> Callable[..., ThreadedCall]:
        method = (path, request_serializer, response_deserializer)
        return partial(self._call, lambda channel: channel.stream_unary(*method).future, True)

    def stream_stream(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> Callable[..., ThreadedCall]:
        method = (path, request_serializer, response_deserializer)
        return partial(self._call, lambda channel: channel.stream_stream(*method), True)

    def _call(
        self,
        method_of: Callable[[grpc.Channel], Callable[..., Any]],
        streams_requests: bool,
        request: Any = None,
        timeout: float | None = None,
        metadata: Metadata | None = None,
    ) -> ThreadedCall:
        now = asyncio.get_running_loop().time
        deadline = None if timeout is None else now() + min(timeout, _TIMEOUT_SECONDS_MAX)

        async def begin(requests: Any) -> Any:
            method = method_of(await self._open(deadline))
            return method(requests, timeout=None if deadline is None else deadline - now(), metadata=metadata)

        call = ThreadedCall(begin, request, streams_requests=streams_requests)
        self._calls.add(call)
        call.add_done_callback(self._calls.discard)
        return call

    async def _open(self, deadline: float | None) -> grpc.Channel:
        """Returns grpcio's channel. `deadline` is a time of the event loop. Raises: CallError."""
        if self._is_closed:
            raise CallError(Code.CANCELLED, "the channel is closed", sent=False)
        if self._channel is not None:
            return self._channel
        try:
            async with asyncio.timeout_at(deadline), self._opening:
                if self._channel is None:
                    self._channel = self._new_channel(await _resolve(self._target))
                return self._channel
        except TimeoutError:
            raise CallError(Code.UNAVAILABLE, causes.TIMED_OUT, sent=False) from None

    def _new_channel(self, target: str) -> grpc.Channel:
        if self._credentials is None:
            return grpc.insecure_channel(target, self._options)
        return grpc.secure_channel(target, self._credentials, self._options)

    async def connected(self) -> None:
        """Waits until the server has answered a health check. Raises: ConnectionRefusedError.

        grpcio's `subscribe` would not tell why an attempt has failed, and its thread prints a traceback if
        the channel is closed meanwhile.
        """
        try:
            await self.unary_unary(_HEALTH_CHECK)(b"", timeout=self._keepalive.connect_ms / 1000)
        except CallError as error:
            if error.code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.CANCELLED):
                raise ConnectionRefusedError(f"cannot connect to {self._target}: {error.cause}") from None
        self.is_connected = True

    def set_keepalive(self, keepalive: Keepalive) -> None:
        """Does nothing, because grpcio cannot change the keep-alive of an existing channel."""

    def fileno(self) -> int:
        return -1

    async def announced_release(self) -> tuple[int, int] | None:
        return None

    async def wait_until_unresponsive(self) -> None:
        """Waits forever, because grpcio has no API to send an HTTP/2 ping and see that it goes unanswered."""
        await asyncio.Event().wait()

    async def close(self) -> None:
        self._is_closed = True
        self.is_connected = False
        for call in tuple(self._calls):
            call.cancel()
        if self._channel is not None:
            self._channel.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def _credentials_of(tls: Tls) -> grpc.ChannelCredentials:
    from orchestra.aio.rpc.native.certificates import client_context

    # This raises a clear error for a damaged certificate or key, which grpcio would only log.
    client_context(tls)
    return grpc.ssl_channel_credentials(tls.authorities or None, tls.key or None, tls.certificate or None)


async def _resolve(address: str) -> str:
    """Returns the gRPC target with the IP addresses of HOST:PORT. Raises: CallError."""
    if address.startswith("unix:"):
        return address
    host, _, port = address.rpartition(":")
    look_up = partial(socket.getaddrinfo, host.strip("[]"), None, type=socket.SOCK_STREAM)
    try:
        with DaemonThread("orchestra-resolver") as thread:
            found = await thread.run(look_up)
    except (OSError, ValueError):
        raise CallError(Code.UNAVAILABLE, causes.UNKNOWN_HOST, sent=False) from None
    return _target_of([_ip_of(each[4]) for each in found], port)


def _ip_of(address: tuple[Any, ...]) -> str:
    """Returns the IP address of a socket address, with the interface of a link-local IPv6 address."""
    ip, _port, *ipv6_fields = address
    scope = ipv6_fields[1] if ipv6_fields else 0
    return f"{ip}%25{scope}" if scope else str(ip)


def _target_of(ips: Sequence[str], port: str) -> str:
    """Returns a gRPC target. It has one address family, so beside IPv6 addresses, IPv4 ones are mapped."""
    if not any(":" in ip for ip in ips):
        return "ipv4:" + ",".join(f"{ip}:{port}" for ip in ips)
    return "ipv6:" + ",".join(f"[{ip}]:{port}" if ":" in ip else f"[::ffff:{ip}]:{port}" for ip in ips)
