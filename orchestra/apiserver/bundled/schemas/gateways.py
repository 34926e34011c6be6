"""GatewayClass, Gateway and ListenerSet."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from orchestra.apiserver.bundled.schemas import common, listeners
from orchestra.objects.custom.declared import (
    Fields,
    Props,
    Schema,
    api_object,
    choice,
    has_duplicates,
    immutable,
    integer,
    json_value,
    list_of,
    map_of,
    record,
    text,
)
from orchestra.objects.network import gateways

_KEY_PREFIX_LENGTH_MAX: Final = 252
_KEY: Final = f"({common.DNS_NAME}/)?{common.SHORT_LABEL_WORD}"


def _status(pending: Sequence[str], fields: Mapping[str, Schema]) -> Schema:
    """Returns a status that starts with the `pending` conditions."""
    initial = [
        {
            "type": name,
            "status": "Unknown",
            "reason": "Pending",
            "message": "Waiting for controller",
            "lastTransitionTime": "1970-01-01T00:00:00Z",
        }
        for name in pending
    ]
    return record(
        "The state that the controller has observed.",
        optional={"conditions": common.conditions().default(initial), **fields},
    ).default({"conditions": initial})


GATEWAY_CLASS: Final = api_object(
    "A type of Gateway, and the controller that runs Gateways of that type.",
    required={
        "spec": record(
            "The controller and its settings.",
            required={"controllerName": common.CONTROLLER_NAME.checked_on_update(immutable)},
            optional={
                "description": text("A note for people.", max_length=64),
                "parametersRef": common.reference(
                    "An object with settings for the controller.", {"namespace": common.NAMESPACE}
                ),
            },
        )
    },
    optional={
        "status": _status(
            ["Accepted"],
            {
                "supportedFeatures": list_of(
                    "The features of the Gateway API that the controller implements.",
                    record("One feature.", required={"name": text("Its name in the conformance suite.")}),
                    max_items=64,
                    key="name",
                )
            },
        )
    },
)


def _check_hostname_address(address: Fields) -> Iterator[str]:
    if address["type"] == "Hostname" and "value" in address and not common.is_hostname(address["value"]):
        yield "the value of a Hostname address must be a DNS name in lower case, which may start with `*.`"


def _check_distinct_addresses(addresses: Sequence[Fields]) -> Iterator[str]:
    for wanted in ("IPAddress", "Hostname"):
        if has_duplicates(
            [each["value"] for each in addresses if each["type"] == wanted and "value" in each]
        ):
            yield f"two addresses of the type {wanted} have the same value"


def _address(address: Schema) -> Schema:
    """Returns `address` with the requirement that its value fits its type."""
    is_ip_type = Props(enum=[json_value("IPAddress")])
    is_other_type = Props()
    getattr(is_other_type, "not").CopyFrom(is_ip_type)
    is_ip = Props(anyOf=[Props(format="ipv4"), Props(format="ipv6")])
    alternatives = [
        Props(properties={"type": is_ip_type, "value": is_ip}),
        Props(properties={"type": is_other_type}),
    ]
    return address.having(Props(oneOf=alternatives)).checked(_check_hostname_address)


_ADDRESS_TYPE: Final = text(
    "IPAddress, Hostname, or a controller's own type with a domain as its prefix.",
    min_length=1,
    max_length=253,
    pattern=f"^Hostname|IPAddress|NamedAddress|{common.DOMAIN_AND_PATH}$",
).default("IPAddress")
_REQUESTED_ADDRESS: Final = record(
    "An address to listen on.",
    optional={
        "type": _ADDRESS_TYPE,
        "value": text("The address. Without it, the controller picks one of the type.", max_length=253),
    },
)
_BOUND_ADDRESS: Final = record(
    "An address that is in use.",
    required={"value": text("The address.", min_length=1, max_length=253)},
    optional={"type": _ADDRESS_TYPE},
)


def _check_keys(entries: Fields) -> Iterator[str]:
    for key in entries:
        if len(key.partition("/")[0]) > _KEY_PREFIX_LENGTH_MAX or not re.fullmatch(_KEY, key):
            yield (
                f'the key "{key[:64]}" must be a name of up to 63 letters, digits, "-", "_" and ".", '
                f'which may follow a DNS name of up to {_KEY_PREFIX_LENGTH_MAX} characters and a "/"'
            )


_INFRASTRUCTURE: Final = record(
    "Settings for the objects that the controller creates for this Gateway.",
    optional={
        "labels": map_of(
            "Labels for those objects.",
            text(min_length=0, max_length=63, pattern=f"^({common.LABEL_WORD})?$"),
            max_entries=8,
        ).checked(_check_keys),
        "annotations": common.options("Annotations for those objects.").checked(_check_keys),
        "parametersRef": common.reference("An object in this namespace with settings for the controller."),
    },
)

_CLIENT_VALIDATION: Final = record(
    "How the certificates of clients are verified.",
    required={
        "caCertificateRefs": list_of(
            "The authorities that may sign a client's certificate.",
            common.reference("A ConfigMap with the key ca.crt.", {"namespace": common.OTHER_NAMESPACE}),
            min_items=1,
            max_items=16,
        )
    },
    optional={
        "mode": choice(
            "Whether a client without a valid certificate is refused, or let in all the same.",
            "AllowValidOnly",
            "AllowInsecureFallback",
        ).default("AllowValidOnly")
    },
)


def _client_tls(description: str) -> Schema:
    return record(description, optional={"validation": _CLIENT_VALIDATION})


def _check_distinct_ports(overrides: Sequence[Fields]) -> Iterator[str]:
    if has_duplicates([each["port"] for each in overrides]):
        yield "two entries have the same port"


_TLS: Final = record(
    "TLS settings for the whole Gateway.",
    optional={
        "backend": record(
            "For connections to backends.",
            optional={"clientCertificateRef": listeners.secret("The certificate to present to backends.")},
        ),
        "frontend": record(
            "For connections from clients to HTTPS listeners.",
            required={"default": _client_tls("For the ports that perPort does not list.")},
            optional={
                "perPort": list_of(
                    "Exceptions from the default.",
                    record(
                        "The settings of one port.",
                        required={
                            "port": common.port("The port of the listeners."),
                            "tls": _client_tls("What applies there in place of the default."),
                        },
                    ),
                    max_items=64,
                    key="port",
                ).checked(_check_distinct_ports)
            },
        ),
    },
)

GATEWAY: Final = api_object(
    "An entry point for traffic: addresses and listeners, to which routes attach.",
    required={
        "spec": record(
            "The listeners and their settings.",
            required={
                "gatewayClassName": common.NAME.described("The GatewayClass whose controller runs it."),
                "listeners": listeners.LISTENERS,
            },
            optional={
                "addresses": list_of(
                    "The addresses to listen on. By default, the controller picks them.",
                    _address(_REQUESTED_ADDRESS),
                    max_items=16,
                ).checked(_check_distinct_addresses),
                "allowedListeners": record(
                    "The ListenerSets that may add listeners. By default, none may.",
                    optional={
                        "namespaces": listeners.namespaces(
                            "Where ListenerSets may be.", "All", "Selector", "Same", "None", default="None"
                        )
                    },
                ),
                "infrastructure": _INFRASTRUCTURE,
                "tls": _TLS,
            },
        )
    },
    optional={
        "status": _status(
            ["Accepted", "Programmed"],
            {
                "addresses": list_of("Where clients reach it.", _address(_BOUND_ADDRESS), max_items=16),
                "attachedListenerSets": integer("How many ListenerSets are attached to it."),
                "listeners": listeners.STATUSES,
            },
        )
    },
)

LISTENER_SET: Final = api_object(
    "Further listeners for a Gateway, which must allow them in its allowedListeners.",
    required={
        "spec": record(
            "The Gateway and the listeners.",
            required={
                "parentRef": common.reference_to(
                    gateways.GROUP,
                    "Gateway",
                    "The Gateway that gets the listeners.",
                    {"namespace": common.PARENT.fields["namespace"]},
                ),
                "listeners": listeners.LISTENERS,
            },
        )
    },
    optional={"status": _status(["Accepted", "Programmed"], {"listeners": listeners.STATUSES})},
)
