"""Renders the sections `global` and `defaults` of the proxy's configuration."""

from collections.abc import Collection
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.backends import ADDED_BYTES_MAX, ERRORS
from orchestra_agent.features.ingress.haproxy.escaping import escape_word
from orchestra_agent.features.ingress.haproxy.policies.transport import (
    BUFFER_BYTES,
    SPELL_REQUESTS,
    SPELL_RESPONSES,
    larger_buffers,
    timeout,
)
from orchestra_agent.features.ingress.haproxy.spec import Resource, resource_text, section

# HAProxy's major and minor version.
Version = tuple[int, int]

ADMIN_SOCKET: Final = "unix@../sockets/admin"
# The limit on worker processes from before a reload that are still finishing their requests.
OLD_WORKERS_MAX: Final = 16
_CLIENT_WINDOW_BYTES: Final = 16 << 20
# Backends are near, and what they send ahead for a slow client delays that client's other streams.
_BACKEND_WINDOW_BYTES: Final = 512 << 10
_HTTP2_STREAMS_MAX: Final = 1024


def global_sections(version: Version, resources: Collection[Resource], options: routes.ProxyOptions) -> str:
    """Returns the sections `global` and `defaults`, and the lines and sections among the resources."""
    resources = {*resources, *larger_buffers(options.header_bytes)}
    return (
        f"global\n{section(_global_lines(version, options))}{resource_text(resources, 'global')}"
        f"defaults\n{section(_default_lines(version, options))}{resource_text(resources, 'section')}"
    )


def _global_lines(version: Version, options: routes.ProxyOptions) -> list[str]:
    lines = [
        f"stats socket {ADMIN_SOCKET} mode 600 level admin expose-fd listeners",
        "stats timeout 1m",
        "log stdout format raw daemon info err",
        "expose-experimental-directives",
        # Otherwise a second proxy on the same port would silently get half of the connections.
        "noreuseport",
        f"tune.bufsize {BUFFER_BYTES}",
        f"tune.maxrewrite {ADDED_BYTES_MAX + 1024}",
        "tune.http.maxhdr 256",
        "tune.pattern.cache-size 0",
        *_http2_windows(version),
        "ssl-load-extra-files none",
        "ssl-default-bind-options ssl-min-ver TLSv1.2",
        "ssl-default-bind-ciphers ECDHE+AESGCM:ECDHE+CHACHA20",
    ]
    if options.http2_streams_max > 0:
        lines.append(f"tune.h2.max-concurrent-streams {min(options.http2_streams_max, _HTTP2_STREAMS_MAX)}")
    if version >= (2, 6):
        # HAProxy derives maxconn from the limit on file descriptors. Its HTTP client is unused, but would
        # load all of the system's root certificates.
        lines += ["fd-hard-limit 65536", "httpclient.ssl.verify none"]
    else:
        lines += ["maxconn 8000", "no strict-limits", f"mworker-max-reloads {OLD_WORKERS_MAX * 4}"]
        lines.append("tune.ssl.default-dh-param 2048")
    return lines


def _http2_windows(version: Version) -> list[str]:
    """Returns the settings of HTTP/2's flow control. A stream can transfer one window per round trip.

    HAProxy's default of 64 KiB limits an upload to 1.6 MB/s at a round-trip time of 40 ms. The window does
    not change HAProxy's number of buffers: data that finds no free one waits in the kernel's socket buffers.
    """
    if version < (2, 8):
        # These versions have one setting for clients and backends.
        return [f"tune.h2.initial-window-size {_CLIENT_WINDOW_BYTES}"]
    lines = [f"tune.h2.fe.initial-window-size {_CLIENT_WINDOW_BYTES}"]
    # From 3.1 on, the streams of a connection share 100 buffers, and a backend's window grows by itself.
    # `tune.h2.fe.rxbuf` would add buffers for uploads too. That takes memory, and a stalled upload would
    # still block its connection, because HAProxy reopens the window once data has entered such a buffer.
    if version < (3, 1):
        lines.append(f"tune.h2.be.initial-window-size {_BACKEND_WINDOW_BYTES}")
    return lines


def _default_lines(version: Version, options: routes.ProxyOptions) -> list[str]:
    lines = [
        "mode http",
        "balance roundrobin",
        # The first request of a client's connection gets a new connection to the backend, because the client
        # would not retry it after a failure.
        "http-reuse safe",
        "retries 3",
        "option redispatch 1",
        "option abortonclose",
        "option idle-close-on-response",
        "option clitcpka",
        "timeout connect 2s",
        timeout("http-request", options.header_timeout_ms or 30_000),
        timeout("http-keep-alive", max(options.keep_alive_ms, 0) or 75_000),
        timeout("client", options.body_timeout_ms or 600_000),
        "timeout client-fin 30s",
        "timeout server 10m",
        "timeout tunnel 24h",
    ]
    if version >= (2, 9):
        lines.append(timeout("client-hs", options.header_timeout_ms or 30_000))
    if options.header_spellings:
        lines += [SPELL_REQUESTS, SPELL_RESPONSES]
    if options.closes_connections:
        lines.append("option http-server-close")
    for status, (_, text) in ERRORS.items():
        page = escape_word(f"{status}: {text}\n")
        lines.append(f"http-error status {status} content-type text/plain string {page}")
    return lines
