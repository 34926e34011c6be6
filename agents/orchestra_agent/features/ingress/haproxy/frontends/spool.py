"""Request buffering: gives a Content-Length to a request whose body arrives without one.

Applications behind WSGI or FastCGI read no body unless they know its length. HAProxy cannot hold more than
one buffer of a body, so such a request takes a detour. Its frontend sends it to a special backend instead of
its route's backend. That leads through a Unix socket to `../lua/spool.lua`, which stores the body, and then
hands the request over to the same frontend (see `handover.py`). Only in this second pass do the route's own
rules apply. But before the script writes to disk for a route with access control, it sends a "probe": the
request without its body, which the route's backend refuses or admits, and never forwards.

HAProxy cannot count a body's bytes either. So a request without a length also takes the detour if its route
has a size limit. The script then passes the body on as it arrives.

`../policies/transport.py` marks the backends that need this.
"""

from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import escape_word
from orchestra_agent.features.ingress.haproxy.frontends.handover import handover_directives, return_socket
from orchestra_agent.features.ingress.haproxy.lua_scripts import IF_LUA
from orchestra_agent.features.ingress.haproxy.plan import Frontend
from orchestra_agent.features.ingress.haproxy.policies.transport import BUFFERING_MARK
from orchestra_agent.features.ingress.haproxy.request_log.labels import LABEL
from orchestra_agent.features.ingress.haproxy.spec import (
    LONGEST_TIMEOUT_MS,
    Resource,
    error_response_rule,
    section,
)
from orchestra_agent.features.ingress.haproxy.state import ProxyState

# The name of the frontend that runs the script, and of its socket.
SPOOL: Final = "spool"
_DEFAULT_DISK_BYTES: Final = 2 << 30
# The limits on requests that are being buffered or relayed. Each takes up to 130 kB of the memory that all
# Lua scripts share. Above the first limit, a request takes the detour only if its route requires buffering or
# has a size limit.
_OPTIONAL_REQUESTS_MAX: Final = 500
_REQUESTS_MAX: Final = 750
# The sample expressions for a request's client and for its route's namespace, each with the share that it may
# take of the limits on requests and on disk space. One client usually has a whole IPv6 network.
_SHARES: Final = {"src,ipmask(32,64)": 0.5, f"{LABEL},field(2,/),concat(/)": 0.75}
# Maps the name of each marked backend to the script's instructions for its requests, which
# `../lua/spool.lua` explains.
_MAP: Final = "spool.map"
_INSTRUCTIONS: Final = f"var(txn.to),field(1,:),map({_MAP})"
# Whether an HTTP/2 request has a body is not known yet, except that these methods usually have none.
_ACLS: Final = (
    "acl unsized req.fhdr(transfer-encoding) -m found",
    "acl bodiless_method method GET HEAD OPTIONS DELETE",
    "acl sized req.fhdr(content-length) -m found",
    "acl streaming req.fhdr(content-type) -m beg application/grpc",
    "acl streaming req.fhdr(upgrade) -m found",
    # Each request that comes back from the script has this header. A client's is removed.
    "acl streaming req.fhdr(x-orchestra-spool) -m found",
    f"acl buffered {_INSTRUCTIONS} -m found",
    f"acl optional {_INSTRUCTIONS} -m beg 0:preferred",
    f"acl crowded fe_conn({SPOOL}) ge {_OPTIONAL_REQUESTS_MAX}",
    *(
        f"acl crowded {owner},table_conn_cur({SPOOL}) ge {int(share * _OPTIONAL_REQUESTS_MAX)}"
        for owner, share in _SHARES.items()
    ),
)


def spooled_backends(state: ProxyState) -> dict[str, str]:
    """Returns the script's instructions for each marked backend, by its name. Spare backends are included."""
    names_by_text = {rules: list(names) for rules, names in state.spares.items()}
    for slot in state.slots.values():
        names_by_text.setdefault(slot.rules, []).append(slot.name)
    instructions = {}
    for rules, names in names_by_text.items():
        _, is_marked, rest = rules.partition(f"  {BUFFERING_MARK} ")
        if is_marked:
            instructions.update(dict.fromkeys(names, rest.partition("\n")[0]))
    return instructions


def detour_rules(front: str) -> list[str]:
    """Returns a frontend's rules that send a request to the script. They precede its last `use_backend`."""
    # HAProxy's conditions have no parentheses, so each alternative is spelled out.
    rules = [
        f"use_backend b{front}.{SPOOL} if {has_no_length} !streaming buffered {has_room}"
        for has_no_length in ("unsized", "{ fc_http_major ge 2 } !bodiless_method !sized")
        for has_room in ("!optional", "!crowded")
    ]
    # Without Lua, HAProxy has rejected each rule that requires buffering, and the others do without it.
    return [IF_LUA, *_ACLS, *rules, ".endif"]


def detour_backend(front: str, frontend: Frontend, options: routes.ProxyOptions) -> str:
    """Returns the backend that leads from a frontend to the script."""
    socket, preparation = return_socket(front, frontend)
    disk_bytes = options.spool_bytes_max if options.spool_bytes_max > 0 else _DEFAULT_DISK_BYTES
    instructions = f"{socket} %[{_INSTRUCTIONS}] {disk_bytes}"
    refusal = error_response_rule(503, "the proxy is buffering too many requests")
    limits = [f"{refusal} if {{ fe_conn({SPOOL}) ge {_REQUESTS_MAX} }}"]
    for counter, (owner, share) in enumerate(_SHARES.items()):
        instructions += f" %[{owner}]={share}"
        limits.append(f"http-request track-sc{counter} {owner} table {SPOOL}")
        limits.append(f"{refusal} if {{ sc_conn_cur({counter}) gt {int(share * _REQUESTS_MAX)} }}")
    directives = section(
        [
            # These precede the directive that silences the log, because a refusal has no second pass.
            *limits,
            *handover_directives(),
            # These versions ignore the client's timeout while the server's runs.
            ".if version_before(2.8)",
            f"http-request set-timeout server {_INSTRUCTIONS},field(4,:)",
            ".endif",
            *preparation,
            f"http-request set-header x-orchestra-spool {escape_word(instructions)}",
            # A request that the script refuses has no second pass, in which it would be logged and counted.
            "http-response set-log-level err if { res.fhdr(x-orchestra-refused) -m found }",
            "http-response del-header x-orchestra-refused",
            "option http-server-close",
            f"server script unix@../sockets/{SPOOL} send-proxy-v2",
        ]
    )
    return f"{IF_LUA}\nbackend b{front}.{SPOOL}\n{directives}.endif\n"


def spool_resources(state: ProxyState) -> list[Resource]:
    """Returns the map and the script's frontend, or nothing if no backend is marked."""
    entries = "".join(f"{name} {text}\n" for name, text in sorted(spooled_backends(state).items()))
    if not entries:
        return []
    frontend = [
        "mode tcp",
        f"bind unix@../sockets/{SPOOL} mode 600",
        "no option idle-close-on-response",
        # The open requests of each owner in _SHARES.
        f"stick-table type string len 64 size {4 * _REQUESTS_MAX} expire 10s store conn_cur",
        *(f"timeout {name} {LONGEST_TIMEOUT_MS}" for name in ("client", "server", "tunnel")),
        # Newer versions of HAProxy do not wake the script when its connection is closed. This ends it.
        "timeout server-fin 1s",
        f"tcp-request content use-service lua.{SPOOL}",
    ]
    return [
        Resource("file", _MAP, entries),
        Resource("section", SPOOL, f"{IF_LUA}\nlisten {SPOOL}\n{section(frontend)}.endif\n"),
        # By default, a service is aborted after 4 s of run time, which a large body can take.
        Resource("global", SPOOL, section([IF_LUA, "tune.lua.service-timeout 1h", ".endif"])),
    ]
