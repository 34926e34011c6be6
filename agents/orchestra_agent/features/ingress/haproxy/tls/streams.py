"""Compiles a stream, which forwards whole TCP connections, into HAProxy backends.

Streams come from TLSRoutes, TCPRoutes and the annotation ssl-passthrough.
"""

from collections.abc import Iterator
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import UnservableRule
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.policies.source_ranges import STORE_CLIENT, range_conditions
from orchestra_agent.features.ingress.haproxy.policies.tls import tls_arguments
from orchestra_agent.features.ingress.haproxy.spec import STREAM_DIRECTIVES, BackendSpec, section
from orchestra_agent.features.ingress.haproxy.tls.options import unused_server

# The backend that closes each connection.
CLOSED: Final = BackendSpec(section([*STREAM_DIRECTIVES, "tcp-request content reject"]))


def stream_backends(stream: routes.Stream, front: routes.Front) -> dict[BackendSpec, int]:
    """Returns a stream's backends, each with its weight. Raises: UnservableRule."""
    if any(field.name != "sources" for field, _ in stream.access.ListFields()):
        raise UnservableRule("only the client's address can be checked when a connection is forwarded whole")
    weights: dict[BackendSpec, int] = {}
    for reference in stream.backends:
        backend = _backend(stream, reference, front) if reference.service else CLOSED
        weights[backend] = weights.get(backend, 0) + max(reference.weight, 1)
    return weights or {CLOSED: 1}


def _backend(stream: routes.Stream, reference: routes.Backend, front: routes.Front) -> BackendSpec:
    builder = BackendBuilder(routes.Rule(source=stream.source), reference, front)
    builder.add(Phase.VARIABLES, *STREAM_DIRECTIVES)
    builder.add(Phase.ACCESS, *_source_check(stream.access, builder))
    builder.tls_arguments = tls_arguments(reference, builder.resources, is_http=False)
    if builder.tls_arguments:
        builder.add(Phase.FORWARDING, unused_server(builder.tls_arguments))
    # The protocol would only add the arguments for HTTP/2 or HTTPS.
    return builder.build()._replace(protocol=routes.Backend.HTTP)


def _source_check(access: routes.Access, builder: BackendBuilder) -> Iterator[str]:
    """Yields the directives that close a refused client's connection. The first matching rule decides."""
    if not access.sources:
        return
    yield STORE_CLIENT.replace("http-request", "tcp-request content")
    yield "tcp-request content reject unless { src -m found }"
    for source in access.sources:
        deciding = f"tcp-request content set-var(txn.source) str({'allow' if source.allow else 'deny'})"
        for condition in range_conditions(builder, source.ranges):
            yield f"{deciding} if !{{ var(txn.source) -m found }} {condition}"
    yield "tcp-request content reject if { var(txn.source) -m str deny }"
