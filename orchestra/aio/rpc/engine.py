"""Chooses the engine that carries gRPC calls: Orchestra's own HTTP/2 engine, or grpcio."""

import os
from collections.abc import Mapping
from typing import Final

from orchestra.aio.rpc.contract import Channel, Method, Server, Tls
from orchestra.aio.rpc.limits import Keepalive
from orchestra.aio.rpc.web import Web
from orchestra.base.errors import UsageError

# The environment variable with the engine's name.
ENGINE: Final = "ORCHESTRA_RPC_ENGINE"
GRPCIO: Final = "grpcio"
HTTP2: Final = "http2"


def new_channel(
    target: str, *, keepalive: Keepalive, request_bytes_max: int, tls: Tls | None = None
) -> Channel:
    """A channel of the chosen engine. tls: None for a connection without. Raises: UsageError."""
    # A cluster's TLS needs checks that grpcio does not offer.
    if _uses_http2() or (tls is not None and tls.server_name):
        from orchestra.aio.rpc.http2.channel import Http2Channel

        return Http2Channel(target, keepalive=keepalive, request_bytes_max=request_bytes_max, tls=tls)
    from orchestra.aio.rpc.grpcio.channel import GrpcioChannel

    return GrpcioChannel(target, keepalive=keepalive, request_bytes_max=request_bytes_max, tls=tls)


def new_server(
    methods: Mapping[str, Method],
    *,
    keepalive: Keepalive,
    calls_max: int,
    request_bytes_max: int,
    response_bytes_max: int,
    tls: Tls | None = None,
    needs_origin: bool = False,
    web: Web | None = None,
) -> Server:
    """A server of the chosen engine. methods: by path. response_bytes_max: -1 for no limit.

    needs_origin: takes Orchestra's own engine, the only one that shows a call's connection.
    Raises: UsageError.
    """
    if _uses_http2() or needs_origin:
        from orchestra.aio.rpc.http2.server import Http2Server

        return Http2Server(
            methods,
            keepalive=keepalive,
            calls_max=calls_max,
            request_bytes_max=request_bytes_max,
            response_bytes_max=response_bytes_max,
            tls=tls,
            is_guarded=needs_origin,
            web=web,
        )
    if tls is not None:
        raise UsageError(f"only the engine {HTTP2} serves TLS: unset {ENGINE}")
    from orchestra.aio.rpc.grpcio.server import GrpcioServer
    from orchestra.base.log import get_logger

    if web is not None:
        get_logger("rpc").warning(
            f"this master has no REST API and no image registry with the engine {GRPCIO}: unset {ENGINE}"
        )

    return GrpcioServer(
        methods,
        keepalive=keepalive,
        calls_max=calls_max,
        request_bytes_max=request_bytes_max,
        response_bytes_max=response_bytes_max,
    )


def _uses_http2() -> bool:
    name = os.environ.get(ENGINE) or HTTP2
    if name not in (GRPCIO, HTTP2):
        raise UsageError(f'{ENGINE} is "{name}": it can be {GRPCIO} or {HTTP2}')
    return name == HTTP2
