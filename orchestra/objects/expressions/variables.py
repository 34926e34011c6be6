"""The variables that expressions of admission have, with their types."""

from collections.abc import Mapping
from typing import Final

from orchestra.objects.cel import (
    AUTHORIZER,
    BOOL,
    DYN,
    INT,
    RESOURCE_CHECK,
    STRING,
    TIMESTAMP,
    Type,
    list_of,
    map_of,
    object_type,
)

_TEXTS: Final = list_of(STRING)


def _object(name: str, texts: str = "", /, **others: Type) -> Type:
    return object_type(f"kubernetes.{name}", dict.fromkeys(texts.split(), STRING) | others)


_KIND: Final = _object("GroupVersionKind", "group version kind")
_RESOURCE: Final = _object("GroupVersionResource", "group version resource")
_REQUEST: Final = _object(
    "AdmissionRequest",
    "subResource requestSubResource name namespace operation",
    kind=_KIND,
    resource=_RESOURCE,
    requestKind=_KIND,
    requestResource=_RESOURCE,
    userInfo=_object("UserInfo", "username uid", groups=_TEXTS, extra=map_of(STRING, _TEXTS)),
    dryRun=BOOL,
    options=DYN,
)
_NAMESPACE: Final = _object(
    "Namespace",
    metadata=_object(
        "NamespaceMetadata",
        "name generateName namespace UID resourceVersion",
        labels=map_of(STRING, STRING),
        annotations=map_of(STRING, STRING),
        creationTimestamp=TIMESTAMP,
        deletionTimestamp=TIMESTAMP,
        deletionGracePeriodSeconds=INT,
        generation=INT,
        finalizers=_TEXTS,
    ),
    spec=_object("NamespaceSpec", finalizers=_TEXTS),
    status=_object(
        "NamespaceStatus",
        "phase",
        conditions=list_of(
            _object("NamespaceCondition", "status type message reason", lastTransitionTime=TIMESTAMP)
        ),
    ),
)
AUTHORIZERS: Final = {
    "authorizer": AUTHORIZER,
    "authorizer.requestResource": RESOURCE_CHECK,
}


def declared(params: Type | None, obj: Type = DYN) -> dict[str, Type]:
    """Returns the variables that every expression has. `params` is None where there are no parameters."""
    found = {"object": obj, "oldObject": obj, "request": _REQUEST, "namespaceObject": _NAMESPACE}
    return found if params is None else found | {"params": params}


def variables_type(fields: Mapping[str, Type]) -> Type:
    """Returns the type of a policy's own `variables`. It sees the fields that are added later."""
    return object_type("kubernetes.variables", fields)


def as_field(result: Type) -> Type:
    """Returns the type that others see of a variable. Only primitives, lists and maps keep theirs."""
    if result.kind in ("list", "map"):
        return Type(result.kind, params=tuple(map(as_field, result.params)))
    return DYN if result.kind in ("object", "opaque", "type", "parameter") else Type(result.kind)
