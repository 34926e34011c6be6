"""BackendTLSPolicy and ReferenceGrant."""

from collections.abc import Iterator
from typing import Final

from orchestra.apiserver.bundled.schemas import common
from orchestra.objects.custom.declared import Fields, api_object, choice, list_of, record, text


def _check_alternative_name(name: Fields) -> Iterator[str]:
    for name_type, field in (("Hostname", "hostname"), ("URI", "uri")):
        if name["type"] == name_type and not name.get(field):
            yield f"the type {name_type} needs {field}"
        if name["type"] != name_type and name.get(field):
            yield f"{field} is only for the type {name_type}"


def _check_one_trust_source(validation: Fields) -> Iterator[str]:
    if bool(validation.get("caCertificateRefs")) == bool(validation.get("wellKnownCACertificates")):
        yield "needs exactly one of caCertificateRefs and wellKnownCACertificates"


_ALTERNATIVE_NAME: Final = record(
    "One name.",
    required={"type": choice("Which of the other fields is set.", "Hostname", "URI")},
    optional={
        "hostname": common.HOSTNAME,
        "uri": text(
            "An absolute URI, such as a SPIFFE ID.",
            min_length=1,
            max_length=253,
            pattern=r"^(([^:/?#]+):)(//([^/?#]*))([^?#]*)(\?([^#]*))?(#(.*))?",
        ),
    },
).checked(_check_alternative_name)

_VALIDATION: Final = record(
    "How a backend's certificate is verified.",
    required={
        "hostname": common.dns_name(
            "The server name (SNI) to ask for. Without subjectAltNames, the certificate must have it."
        )
    },
    optional={
        "caCertificateRefs": list_of(
            "The authorities that may sign the certificate.",
            common.reference("A ConfigMap in this namespace with the key ca.crt."),
            max_items=8,
        ),
        "wellKnownCACertificates": text(
            "A named set of authorities in place of caCertificateRefs. System is the proxy's own.",
            min_length=1,
            max_length=253,
            pattern=f"^(System|({common.DNS_NAME}/{common.SHORT_LABEL_WORD}))$",
        ),
        "subjectAltNames": list_of(
            "The certificate must have one of these names.", _ALTERNATIVE_NAME, max_items=5
        ),
    },
).checked(_check_one_trust_source)

_TARGET: Final = common.reference(
    "A Service in this namespace.", {"sectionName": common.dns_name("Selects only the port with this name.")}
)
_ANCESTOR_STATUS: Final = record(
    "The policy's state at one Gateway.",
    required={
        "ancestorRef": common.PARENT,
        "controllerName": common.CONTROLLER_NAME,
        "conditions": common.conditions(min_items=1),
    },
)

BACKEND_TLS_POLICY: Final = api_object(
    "Makes Gateways use TLS for their connections to a backend.",
    required={
        "spec": record(
            "The backends, and how they are verified.",
            required={
                "targetRefs": list_of("The backends.", _TARGET, min_items=1, max_items=16).checked(
                    common.check_sections
                ),
                "validation": _VALIDATION,
            },
            optional={"options": common.options("TLS settings that the controller defines.")},
        )
    },
    optional={
        "status": record(
            "The state that controllers have observed.",
            required={
                "ancestors": list_of(
                    "One entry for each Gateway that uses a target.", _ANCESTOR_STATUS, max_items=16
                )
            },
        )
    },
)

_REFERRER: Final = record(
    "The objects of one kind in one namespace.",
    required={"group": common.GROUP, "kind": common.KIND, "namespace": common.NAMESPACE},
)
_REFERENT: Final = record(
    "The objects of one kind in this namespace.",
    required={"group": common.GROUP, "kind": common.KIND},
    optional={"name": common.NAME.described("Selects only the object with this name.")},
)

REFERENCE_GRANT: Final = api_object(
    "Lets objects in other namespaces refer to objects in this one.",
    required={
        "spec": record(
            "Everything in `from` may refer to everything in `to`.",
            required={
                "from": list_of("The objects that may refer.", _REFERRER, min_items=1, max_items=16),
                "to": list_of("The objects that they may refer to.", _REFERENT, min_items=1, max_items=16),
            },
        )
    },
)
