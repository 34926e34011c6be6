"""Compiles request mirroring (`Mirror`) into directives of an HAProxy backend.

`../lua/mirror.lua` writes the copy of a request to a Unix socket of the same HAProxy, and closes the socket
at once. An auxiliary backend then delivers the copy (see `../subrequests.py`), so the client never waits for
the mirror.
"""

from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import UnservableRule, header_value
from orchestra_agent.features.ingress.haproxy.lua_scripts import lua_resources
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.subrequests import add_destination

_MIRRORS_MAX: Final = 16
# Lua can read only a body that is in HAProxy's buffer, together with the headers.
_BODY_BYTES_MAX: Final = 16384
_IS_GRPC: Final = "{ req.fhdr(content-type) -m beg application/grpc }"
_MIRROR_DIRECTIVES: Final = (
    # The script has closed its socket long before the mirror responds.
    "no option abortonclose",
    # A slow or dead mirror takes only so many connections, for only so long. Further copies are dropped.
    "http-request deny deny_status 503 if { be_conn gt 256 }",
    "timeout server 30s",
    "retries 0",
    f"http-request set-header te trailers if {_IS_GRPC}",
)


def add(builder: BackendBuilder) -> None:
    """Adds the directives, if the rule needs any. Raises: UnservableRule."""
    if builder.backend is None:
        return
    mirrors = [*builder.rule.filters.mirrors, *builder.backend.filters.mirrors]
    if len(mirrors) > _MIRRORS_MAX:
        raise UnservableRule(f"a rule has more than {_MIRRORS_MAX} mirrors")
    for mirror in mirrors:
        if mirror.denominator <= 0 or mirror.numerator > 0:
            _add_mirror(builder, mirror)


def _add_mirror(builder: BackendBuilder, mirror: routes.Mirror) -> None:
    builder.resources |= lua_resources("mirror")
    directives = list(_MIRROR_DIRECTIVES)
    if mirror.host:
        directives.append(f"http-request set-header host {header_value(mirror.host)}")
    name = add_destination(builder, mirror.destination, directives)
    lines = []
    is_chosen = "TRUE"
    if mirror.denominator > 0:
        lines.append(f"http-request set-var(txn.mirror_random) rand({mirror.denominator})")
        is_chosen = f"{{ var(txn.mirror_random) -m int lt {mirror.numerator} }}"
    if mirror.path:
        lines.append(builder.store("txn.mirror_target", mirror.path))
    else:
        lines.append("http-request set-var(txn.mirror_target) pathq")
    if not mirror.omits_body:
        # A gRPC client may wait for a response before it ends its request.
        lines.append(
            f"http-request wait-for-body time 10m at-least {_BODY_BYTES_MAX + 1} if {is_chosen} !{_IS_GRPC}"
            f" !{{ req.hdr_val(content-length) gt {_BODY_BYTES_MAX} }}"
        )
    lines.append(
        f"http-request lua.mirror {name} {0 if mirror.omits_body else _BODY_BYTES_MAX} if {is_chosen}"
    )
    builder.add(Phase.FORWARDING, *lines)
