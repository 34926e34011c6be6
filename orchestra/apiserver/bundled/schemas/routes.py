"""What all kinds of routes share: parents, backends and the status."""

from collections.abc import Iterator, Mapping
from typing import Final

from orchestra.apiserver.bundled.schemas import common
from orchestra.objects.custom.declared import Fields, Schema, api_object, integer, list_of, record

RULE_NAME: Final = common.dns_name("A name by which a policy can select the rule.")
WEIGHT: Final = integer(
    "Its share of the traffic, relative to the rule's other backends. With 0, it gets none.",
    minimum=0,
    maximum=1_000_000,
).default(1)


def _check_service_port(reference: Fields) -> Iterator[str]:
    if reference["group"] == "" and reference["kind"] == "Service" and "port" not in reference:
        yield "a reference to a Service needs a port"


def backend(description: str, optional: Mapping[str, Schema] | None = None) -> Schema:
    fields = {
        "namespace": common.OTHER_NAMESPACE,
        "port": common.port("The backend's port. A Service needs it."),
        **(optional or {}),
    }
    return common.reference_to("", "Service", description, fields).checked(_check_service_port)


_PARENTS: Final = list_of(
    "The Gateways or listeners to attach to. Each must allow the route.", common.PARENT, max_items=32
).checked(common.check_sections)

_PARENT_STATUS: Final = record(
    "The route's state at one parent.",
    required={
        "parentRef": common.PARENT,
        "controllerName": common.CONTROLLER_NAME,
        "conditions": common.conditions(min_items=1),
    },
)
_STATUS: Final = record(
    "The state that controllers have observed.",
    required={"parents": list_of("One entry for each parent and controller.", _PARENT_STATUS, max_items=32)},
)


def route(
    description: str,
    *,
    required: Mapping[str, Schema] | None = None,
    optional: Mapping[str, Schema] | None = None,
) -> Schema:
    """Returns the schema of a route whose spec has these fields besides parentRefs."""
    spec = record(
        "Which traffic it takes, and where that goes.",
        required=required,
        optional={"parentRefs": _PARENTS, **(optional or {})},
    )
    return api_object(description, required={"spec": spec}, optional={"status": _STATUS})
