"""Keeps strangers from private routes. They get the same 404 as for a host that does not exist.

The map entries of a private rule or stream have PRIVATE_MARK at the start of their field TEXT (see
`request_log/labels.py`). So a route becomes private or public in one step, and without a reload.
"""

from typing import Final

from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.verdicts import Exposure
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.network.exposure.state import ExposureView

PRIVATE_MARK: Final = "!"
# The ACL for the addresses in `Frontend.private_clients`.
PRIVATE_CLIENT: Final = "private_client"
# The condition for a request or a connection that must be refused.
IS_FORBIDDEN: Final = f"{{ var(txn.to) -m sub :{PRIVATE_MARK} }} !{PRIVATE_CLIENT}"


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
