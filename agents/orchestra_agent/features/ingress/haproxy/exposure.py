"""Keeps strangers from private routes. They get the same 404 as for a host that does not exist.

The map entries of a private rule or stream have PRIVATE_MARK at the start of their field TEXT (see
`request_log/labels.py`). So a route becomes private or public in one step, and without a reload.
"""

from collections.abc import Collection
from typing import Final

from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.verdicts import Exposure
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import OUTSIDE, Address, DesiredConfig
from orchestra_agent.features.ingress.haproxy.spec import BackendSpec, address_acl, section
from orchestra_agent.network.exposure.state import ExposureView
from orchestra_agent.network.services.frontends import parse_ip

PRIVATE_MARK: Final = "!"
# The ACL for the addresses in `Frontend.private_clients`.
PRIVATE_CLIENT: Final = "private_client"
# The condition for a request or a connection that must be refused.
IS_FORBIDDEN: Final = f"{{ var(txn.to) -m sub :{PRIVATE_MARK} }} !{PRIVATE_CLIENT}"
# A proxy adds this header to a stranger's request if the backend may be a proxy again, which would see only a
# node's address. A client that sends it only locks itself out.
STRANGER_HEADER: Final = "x-orchestra-stranger"
IS_FORBIDDEN_RELAY: Final = (
    f"{{ var(txn.to) -m sub :{PRIVATE_MARK} }} {{ req.fhdr({STRANGER_HEADER}) -m found }}"
)


def private_sources(host: routes.Host, view: ExposureView) -> frozenset[str]:
    """Returns the Ingresses and routes that are private at a host. ACME challenges never are."""
    sources = {host.stream.source, *(rule.source for rule in host.rules)}
    sources.update(script.source for script in host.scripts)
    listed = [(each.source, Exposure(each.choice, each.scope)) for each in host.exposures]
    unlisted = [(source, Exposure()) for source in sources.difference(source for source, _ in listed)]
    default = defaults.of_host(host.name)
    return frozenset(
        source
        for source, exposure in (*listed, *unlisted)
        if source.partition("/")[0].endswith(("Ingress", "Route")) and view.is_private(exposure, default)
    )


def relay_rules(backend: BackendSpec, endpoints: Collection[Address], desired: DesiredConfig) -> str:
    """Returns the rules of a backend that may lead to a proxy again, and otherwise "".

    A stranger's request is marked, and a stranger's stream, which cannot be marked, is refused.
    """
    entrances = desired.exposure.entrances
    # The proxy's own subrequests may go to a private authentication service.
    if backend.service is None or backend.service[0] == OUTSIDE:
        return ""
    is_pod = backend.service not in desired.hand_written
    name_ports = [] if is_pod else [port for host, port in endpoints if parse_ip(host) is None]
    if not (name_ports or any(entrances.includes(*each, is_pod=is_pod) for each in endpoints)):
        return ""
    lines = address_acl(PRIVATE_CLIENT, "src", map(str, desired.clients.networks))
    if not backend.is_stream:
        return section([*lines, f"http-request set-header {STRANGER_HEADER} 1 if !{PRIVATE_CLIENT}"])
    if not name_ports:
        return section([*lines, f"tcp-request content reject if !{PRIVATE_CLIENT}"])
    # The rules before these have resolved the name.
    lines += address_acl("to_proxy", "var(txn.ip)", entrances.addresses_at(name_ports[0]))
    return section([*lines, f"tcp-request content reject if to_proxy !{PRIVATE_CLIENT}"])
