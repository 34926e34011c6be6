"""Labels: the texts in routes.map that tell which route and which Service a request belongs to.

A map entry that leads to a backend has the value `BACKEND:TEXT:LABEL:SWITCH`, of which the later fields may
be missing. The look-up that routes a request thus also labels it, and a new route needs no reload.

- TEXT is the body of a fixed response, and is usually empty. `../exposure.py` may put a mark before it.
- LABEL is KIND/NAMESPACE/NAME of the route. Unless the proxy itself responds, `>NAMESPACE/SERVICE/PORT`
  follows.
- SWITCH is there if the route has an annotation that turns its access log on or off.
"""

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from orchestra.features.ingress.model.annotations.access_logs import ROUTE_KINDS
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import ServicePort

# The sample expression for the label of the current request.
LABEL: Final = "var(txn.to),field(3,:)"
# The ends of a value with a SWITCH. No TEXT has one of these lengths, because it is in base64.
LOGGED_END: Final = ":log"
QUIET_END: Final = ":quiet"

_NAME: Final = r"[-a-z0-9.]{1,253}"
_ROUTE: Final = re.compile(rf"(?:{'|'.join(ROUTE_KINDS)})/{_NAME}/{_NAME}")
_SERVICE: Final = re.compile(rf"{_NAME}/{_NAME}/\d+")


class Label(NamedTuple):
    """A parsed label. Both fields are "" for the requests that have matched no route."""

    # KIND/NAMESPACE/NAME.
    route: str
    # The Service as NAMESPACE/NAME, or "" if the route has a redirect or a fixed response.
    backend: str


def labeled_target(key: str, rule: routes.Rule, service: ServicePort | None = None, text: str = "") -> str:
    """Returns the value of a map entry that leads a rule's requests to the backend with this key."""
    if not _ROUTE.fullmatch(rule.source):
        # The rule answers an ACME challenge, for example.
        return f"{key}:{text}" if text else key
    label = rule.source
    service_port = "/".join(map(str, service or ()))
    if _SERVICE.fullmatch(service_port):
        label += f">{service_port}"
    switch = rule.access_log if rule.HasField("access_log") else None
    return f"{key}:{text}{target_suffix(label, switch)}"


def target_suffix(label_text: str, switch: bool | None) -> str:
    """Returns the end of a map entry's value: `:LABEL`, and `:SWITCH` unless that is None."""
    if switch is None:
        return f":{label_text}"
    return f":{label_text}{LOGGED_END if switch else QUIET_END}"


def label_text_of(suffix: str) -> str:
    """Returns the field LABEL of a result of `target_suffix`."""
    return suffix.split(":")[1]


def leads_to_service(label_text: str) -> bool:
    """Whether a text is a well-formed field LABEL that names a Service."""
    route, _, service_port = label_text.partition(">")
    return bool(_ROUTE.fullmatch(route) and _SERVICE.fullmatch(service_port))


def parse_label(text: str) -> Label:
    """Parses the field LABEL. HAProxy logs a missing one as "-"."""
    route, _, service_port = text.partition(">")
    return Label("" if route == "-" else route, service_port.rpartition("/")[0])


def labels_in(targets: Iterable[str]) -> dict[Label, bool | None]:
    """Returns the labels among the values of map entries, each with its switch, or None if it has none."""
    found: dict[Label, bool | None] = {}
    for target in set(targets):
        fields = target.split(":")
        if target.startswith("b") and len(fields) > 2:
            found[parse_label(fields[2])] = target.endswith(LOGGED_END) if len(fields) > 3 else None
    return found


def is_logged(switch: bool | None, settings: routes.AccessLog) -> bool:
    """Whether all requests of a route with this switch are logged, and not only the failed requests."""
    if settings.scope == routes.AccessLog.NONE:
        return False
    return settings.scope == routes.AccessLog.ALL if switch is None else switch
