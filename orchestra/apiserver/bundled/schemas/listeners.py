"""The listeners of Gateways and ListenerSets."""

from collections.abc import Iterator, Sequence
from typing import Final

from orchestra.apiserver.bundled.schemas import common
from orchestra.objects.custom.declared import (
    Fields,
    Schema,
    choice,
    has_duplicates,
    integer,
    list_of,
    map_of,
    record,
    text,
)
from orchestra.objects.network import gateways

_SELECTOR: Final = record(
    "Selects namespaces by their labels, if `from` is Selector.",
    optional={
        "matchLabels": map_of("Labels that a namespace must have.", text()),
        "matchExpressions": list_of(
            "Requirements that must all hold.",
            record(
                "A requirement on one label.",
                required={
                    "key": text("The label's key."),
                    "operator": text("In, NotIn, Exists or DoesNotExist."),
                },
                optional={"values": list_of("The operands of In and NotIn.", text())},
            ),
        ),
    },
).atomic()


def namespaces(description: str, *choices: str, default: str) -> Schema:
    source = choice("Which namespaces are allowed. Same is this object's own.", *choices).default(default)
    return record(description, optional={"from": source, "selector": _SELECTOR}).default({"from": default})


def secret(description: str) -> Schema:
    return common.reference_to("", "Secret", description, {"namespace": common.OTHER_NAMESPACE})


def _route_kinds(description: str) -> Schema:
    kind = record(
        "A kind of route.",
        required={"kind": common.KIND},
        optional={"group": common.GROUP.default(gateways.GROUP)},
    )
    return list_of(description, kind, max_items=8)


def _check_certificates(tls: Fields) -> Iterator[str]:
    if tls["mode"] == "Terminate" and not (tls.get("certificateRefs") or tls.get("options")):
        yield "the mode Terminate needs certificateRefs or options"


_TLS: Final = record(
    "How a listener of the protocol HTTPS or TLS handles TLS.",
    optional={
        "mode": choice(
            "Whether the Gateway decrypts connections, or passes them on as they are.",
            "Terminate",
            "Passthrough",
        ).default("Terminate"),
        "certificateRefs": list_of(
            "The certificates to present to clients.", secret("A certificate and its key."), max_items=64
        ),
        "options": common.options("TLS settings that the controller defines."),
    },
).checked(_check_certificates)

_LISTENER: Final = record(
    "A port, a protocol and perhaps a hostname at which traffic is accepted.",
    required={
        "name": common.dns_name("The name by which a route's sectionName selects it."),
        "port": common.port("The port that clients connect to."),
        "protocol": text(
            "HTTP, HTTPS, TLS, TCP, UDP, or a controller's own protocol with a domain as its prefix.",
            min_length=1,
            max_length=255,
            pattern=rf"^[a-zA-Z0-9]([-a-zA-Z0-9]*[a-zA-Z0-9])?$|{common.DNS_NAME}\/[A-Za-z0-9]+$",
        ),
    },
    optional={
        "hostname": common.HOSTNAME.described("Accepts only this host, which may start with `*.`."),
        "tls": _TLS,
        "allowedRoutes": record(
            "The routes that may attach to it.",
            optional={
                "kinds": _route_kinds("The allowed kinds. By default, those that suit the protocol."),
                "namespaces": namespaces("Where routes may be.", "All", "Selector", "Same", default="Same"),
            },
        ).default({"namespaces": {"from": "Same"}}),
    },
)


def _check_protocols(listeners: Sequence[Fields]) -> Iterator[str]:
    for listener in listeners:
        protocol = listener["protocol"]
        subject = f'the {protocol} listener "{listener.get("name", "")}"'
        if protocol in ("HTTP", "TCP", "UDP") and "tls" in listener:
            yield f"{subject} cannot have tls"
        if protocol == "HTTPS" and "tls" in listener and listener["tls"]["mode"] not in ("", "Terminate"):
            yield f"{subject} needs the tls.mode Terminate"
        if protocol == "TLS" and not listener.get("tls", {}).get("mode"):
            yield f"{subject} needs a tls.mode"
        if protocol in ("TCP", "UDP") and listener.get("hostname"):
            yield f"{subject} cannot have a hostname"


def _check_distinct(listeners: Sequence[Fields]) -> Iterator[str]:
    if has_duplicates([each["name"] for each in listeners]):
        yield "two listeners have the same name"
    if has_duplicates([(each["port"], each["protocol"], each.get("hostname")) for each in listeners]):
        yield "two listeners have the same port, protocol and hostname"


LISTENERS: Final = list_of(
    "Where traffic is accepted.", _LISTENER, min_items=1, max_items=64, key="name"
).checked(_check_protocols, _check_distinct)

STATUSES: Final = list_of(
    "The state of each listener.",
    record(
        "The state of one listener.",
        required={
            "name": common.dns_name("The listener's name."),
            "attachedRoutes": integer("How many routes are attached to it."),
            "conditions": common.conditions(),
        },
        optional={"supportedKinds": _route_kinds("The kinds of routes that it can serve.")},
    ),
    max_items=64,
    key="name",
)
