"""Renders the files from which HAProxy starts: its configuration, map and crt-lists.

All paths are relative to the folder of these files. The Python name `front` always means the name of a
frontend.

A running HAProxy cannot add backends, so the configuration declares unused "spare" ones, which later routes
can use without a reload. The agent identifies a backend by its "key": `b` and a hash of its definition. A
backend's name in HAProxy is normally its key, but a spare keeps its own name when it is put to use.
"""

from collections.abc import Iterator
from typing import Final

from orchestra_agent.features.ingress.haproxy.backends import ERRORS, GRPC_ERRORS
from orchestra_agent.features.ingress.haproxy.frontends.header_names import spelling_resources
from orchestra_agent.features.ingress.haproxy.frontends.sections import frontend_sections
from orchestra_agent.features.ingress.haproxy.frontends.spool import spool_resources
from orchestra_agent.features.ingress.haproxy.global_sections import Version, global_sections
from orchestra_agent.features.ingress.haproxy.request_log.directives import log_sections
from orchestra_agent.features.ingress.haproxy.request_log.sampling import BUSY_MAP
from orchestra_agent.features.ingress.haproxy.spec import Resource, resource_files, section
from orchestra_agent.features.ingress.haproxy.state import ProxyState, server_options

CONFIGURATION: Final = "haproxy.cfg"
MASTER_SOCKET: Final = "unix@../sockets/master"
# The key of the map entry with the "stamp", a random id of the configuration. The agent reads this entry from
# a running HAProxy, to find out whether that has the same configuration as the files.
STAMP_KEY: Final = "/stamp"


def render_files(state: ProxyState, stamp: str, version: Version) -> dict[str, str]:
    """Returns the content of each file, by its name."""
    # `leftovers` stay until the routes next change, because a request whose first look-up led to one may
    # still look it up.
    entries = {STAMP_KEY: stamp} | state.entries | state.leftovers
    backend_texts = (slot.rules for slot in state.slots.values())
    resources = {*state.resources, *spelling_resources(backend_texts, state.options().header_spellings)}
    resources.update(spool_resources(state))
    contents = {
        CONFIGURATION: "".join(_configuration(state, version, resources)),
        "routes.map": "".join([f"{key} {value}\n" for key, value in entries.items()]),
        BUSY_MAP: "",
    }
    for name, lines in state.crt_lists.items():
        front = name.partition(".")[0]
        # The filter `!*` keeps HAProxy from selecting the default certificate by the host names in it.
        default_certificate_file = state.frontends[front].default
        default_line = f"{default_certificate_file} !*" if default_certificate_file else ""
        contents[f"{name}.list"] = "\n".join([default_line, *lines, ""])
    return contents | error_files() | resource_files(resources)


def error_files() -> dict[str, str]:
    """Returns the error files for gRPC rules. Each is a trailers-only gRPC response."""
    return {
        f"grpc-{status}.http": "HTTP/1.1 200 OK\r\ncontent-type: application/grpc\r\ncontent-length: 0\r\n"
        f"grpc-status: {ERRORS[status][0]}\r\ngrpc-message: {ERRORS[status][1]}\r\n\r\n"
        for status in GRPC_ERRORS
    }


def _configuration(state: ProxyState, version: Version, resources: set[Resource]) -> Iterator[str]:
    yield global_sections(version, resources, state.options())
    yield log_sections(state.has_access_log)
    yield from frontend_sections(state, version)
    for name, rules, enabled, disabled in state.slots.values():
        yield f"backend {name}\n{rules}"
        for server, arguments in enabled.items():
            yield f"  server {server} {arguments} {server_options(server)}\n"
        for server, arguments in disabled.items():
            yield f"  server {server} {arguments} {server_options(server)} disabled\n"
    for rules, names in state.spares.items():
        yield "".join([f"backend {name}\n{rules}" for name in names])
    if any("do-resolve(" in slot.rules for slot in state.slots.values()):
        yield "resolvers dns\n" + section(["parse-resolv-conf", "hold valid 10s"])
