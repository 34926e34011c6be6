"""Chooses the "engine" that carries gRPC calls: Orchestra's own HTTP/2 implementation, or the library grpcio.

Each engine is imported only when it is used, to keep start-up fast.
"""

import os
from collections.abc import Mapping
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.contract import Channel, EngineServer, LocalAccess, Method, Tls
from orchestra.aio.rpc.limits import Keepalive
from orchestra.base.errors import UsageError

if TYPE_CHECKING:
    from orchestra.aio.rpc.web import HttpHandler

# The environment variable with the engine's name.
ENGINE_VARIABLE: Final = "ORCHESTRA_RPC_ENGINE"
GRPCIO: Final = "grpcio"
HTTP2: Final = "http2"


def new_channel(
    target: str, *, keepalive: Keepalive, request_bytes_max: int, tls: Tls | None = None
) -> Channel:
    """Returns a channel of the configured engine. Without `tls` it uses plain text. Raises: UsageError."""
    # Connections within a cluster (`server_name`) need TLS settings that grpcio does not offer, such as never
    # matching the name against a certificate's Common Name.
    if (
        _uses_own_engine()
        or (tls is not None and tls.server_name)
        or _needs_system_resolver(target)
        or _needs_local_socket(tls)
    ):
        from orchestra.aio.rpc.native.channel import Http2Channel

        return Http2Channel(target, keepalive=keepalive, request_bytes_max=request_bytes_max, tls=tls)
    from orchestra.aio.rpc.grpcio.channel import GrpcioChannel

    return GrpcioChannel(target, keepalive=keepalive, request_bytes_max=request_bytes_max, tls=tls)


def _needs_local_socket(tls: Tls | None) -> bool:
    """Whether a channel may have to follow a master's offer of its local socket, which grpcio cannot."""
    from orchestra.aio.rpc.local_socket import has_local_master

    return (tls is None or tls.prefers_local) and has_local_master()


def new_server(
    methods: Mapping[str, Method],
    *,
    keepalive: Keepalive,
    calls_max: int,
    request_bytes_max: int,
    response_bytes_max: int,
    tls: Tls | None = None,
    needs_origin: bool = False,
    web: "HttpHandler | None" = None,
    local_access: LocalAccess | None = None,
) -> EngineServer:
    """Returns a server of the configured engine.

    methods: the gRPC methods, by path.
    calls_max: the limit of concurrent calls on all connections together.
    response_bytes_max: -1 means no limit.
    needs_origin: whether handlers must know the connection on which each call has arrived, for example to
        read its client certificate. Servers that authenticate their callers set it. It forces Orchestra's own
        engine, because grpcio does not expose connections.
    web: the handler for HTTP requests that are not gRPC calls.
    local_access: ignored by grpcio, which serves only open clusters.
    Raises: UsageError.
    """
    if _uses_own_engine() or needs_origin:
        from orchestra.aio.rpc.native.server import Http2Server

        return Http2Server(
            methods,
            keepalive=keepalive,
            calls_max=calls_max,
            request_bytes_max=request_bytes_max,
            response_bytes_max=response_bytes_max,
            tls=tls,
            # With `is_guarded`, a server at its connection limit closes its oldest unauthenticated connection
            # to make room for a new one. That suits the servers that authenticate their callers.
            is_guarded=needs_origin,
            web=web,
            local_access=local_access,
        )
    if tls is not None:
        raise UsageError(f"only the engine {HTTP2} serves TLS: unset {ENGINE_VARIABLE}")
    from orchestra.aio.rpc.grpcio.server import GrpcioServer
    from orchestra.base.log import get_logger

    # Only a master passes `web`, for its REST API and its image registry.
    if web is not None:
        get_logger("rpc").warning(
            f"this master has no REST API and no image registry with the engine {GRPCIO}: "
            f"unset {ENGINE_VARIABLE}"
        )

    return GrpcioServer(
        methods,
        keepalive=keepalive,
        calls_max=calls_max,
        request_bytes_max=request_bytes_max,
        response_bytes_max=response_bytes_max,
    )


def _needs_system_resolver(target: str) -> bool:
    """Whether the target has a host name, and the program has not chosen a resolver for grpcio.

    grpcio's default resolver knows no mDNS names, such as raspberrypi.local, and no channel can pick another.
    """
    if target.startswith("unix:") or os.environ.get("GRPC_DNS_RESOLVER"):
        return False
    try:
        ip_address(target.rpartition(":")[0].strip("[]"))
    except ValueError:
        return True
    return False


def _uses_own_engine() -> bool:
    name = os.environ.get(ENGINE_VARIABLE) or HTTP2
    if name not in (GRPCIO, HTTP2):
        raise UsageError(f'{ENGINE_VARIABLE} is "{name}": it can be {GRPCIO} or {HTTP2}')
    return name == HTTP2
