"""Declares the CEL variables of admission policies and match conditions, with their types.

The types and field names are those that Kubernetes declares, including the spelling `UID` in a namespace's
metadata.
"""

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
    CelType,
    list_of,
    map_of,
    object_type,
)

_STRING_LIST: Final = list_of(STRING)


def _object(name: str, string_fields: str = "", /, **other_fields: CelType) -> CelType:
    """Returns an object type. `string_fields` has the names of its string fields, separated by spaces."""
    return object_type(f"kubernetes.{name}", dict.fromkeys(string_fields.split(), STRING) | other_fields)


_KIND: Final = _object("GroupVersionKind", "group version kind")
_RESOURCE: Final = _object("GroupVersionResource", "group version resource")
_REQUEST: Final = _object(
    "AdmissionRequest",
    "subResource requestSubResource name namespace operation",
    kind=_KIND,
    resource=_RESOURCE,
    requestKind=_KIND,
    requestResource=_RESOURCE,
    userInfo=_object("UserInfo", "username uid", groups=_STRING_LIST, extra=map_of(STRING, _STRING_LIST)),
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
        finalizers=_STRING_LIST,
    ),
    spec=_object("NamespaceSpec", finalizers=_STRING_LIST),
    status=_object(
        "NamespaceStatus",
        "phase",
        conditions=list_of(
            _object("NamespaceCondition", "status type message reason", lastTransitionTime=TIMESTAMP)
        ),
    ),
)
# The variables for permission checks.
AUTHORIZER_VARIABLES: Final = {
    "authorizer": AUTHORIZER,
    "authorizer.requestResource": RESOURCE_CHECK,
}


def declare_variables(params: CelType | None, obj: CelType = DYN) -> dict[str, CelType]:
    """Returns the variables that every expression has.

    `params` is the type of the parameter object, or None if the policy has no `paramKind`. `obj` is the type
    of `object` and `oldObject`.
    """
    variables = {"object": obj, "oldObject": obj, "request": _REQUEST, "namespaceObject": _NAMESPACE}
    return variables if params is None else variables | {"params": params}


def variables_type(fields: Mapping[str, CelType]) -> CelType:
    """Returns the type of a policy's `variables`. Entries added to `fields` later become its fields too."""
    return object_type("kubernetes.variables", fields)


def variable_field_type(result: CelType) -> CelType:
    """Returns the type of `variables.<name>`, given the type of that variable's expression.

    Only primitives, lists and maps keep their type. Everything else becomes dyn.
    """
    if result.kind in ("list", "map"):
        return CelType(result.kind, params=tuple(map(variable_field_type, result.params)))
    return DYN if result.kind in ("object", "opaque", "type", "parameter") else CelType(result.kind)
