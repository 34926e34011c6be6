"""Kubernetes' Table (meta.k8s.io) of any kind, from the columns and rows that the command line prints."""

from functools import cache
from typing import Any, Final, NamedTuple

from orchestra.objects.docs.columns import COLUMN_DOCS
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.objects.strategies.strategy import strategy_of

_SPELT: Final = {name.upper(): name for name in COLUMN_DOCS}
_REPLICAS: Final = dict.fromkeys(("Desired", "Current", "Ready"), "integer")
# By resource, the types of the columns that are not plain text. Kubernetes declares some columns as strings
# and fills them with numbers or booleans all the same: "string:integer" stands for that.
_TYPES: Final[dict[str, dict[str, str]]] = {
    "configmaps": {"Data": "string:integer"},
    "controllerrevisions.apps": {"Revision": "string:integer"},
    "cronjobs.batch": {"Suspend": "boolean:string", "Active": "integer"},
    "csidrivers.storage.k8s.io": dict.fromkeys(
        ("AttachRequired", "PodInfoOnMount", "StorageCapacity", "RequiresRepublish"), "boolean"
    ),
    "csinodes.storage.k8s.io": {"Drivers": "integer"},
    "daemonsets.apps": {**_REPLICAS, "Up-to-date": "integer", "Available": "integer"},
    "deployments.apps": dict.fromkeys(("Up-to-date", "Available"), "string:integer"),
    "events": {"Count": "string:integer"},
    "flowschemas.flowcontrol.apiserver.k8s.io": {"MatchingPrecedence": "string:integer"},
    "horizontalpodautoscalers.autoscaling": dict.fromkeys(("MaxPods", "Replicas"), "string:integer"),
    "mutatingwebhookconfigurations.admissionregistration.k8s.io": {"Webhooks": "integer"},
    "poddisruptionbudgets.policy": {"Allowed Disruptions": "integer"},
    "priorityclasses.scheduling.k8s.io": {"Value": "integer", "Global-Default": "boolean"},
    "prioritylevelconfigurations.flowcontrol.apiserver.k8s.io": dict.fromkeys(
        ("NominalConcurrencyShares", "Queues", "HandSize", "QueueLengthLimit"), "string:integer"
    ),
    "replicasets.apps": _REPLICAS,
    "replicationcontrollers": _REPLICAS,
    "secrets": {"Data": "string:integer"},
    "serviceaccounts": {"Secrets": "string:integer"},
    "storageclasses.storage.k8s.io": {"AllowVolumeExpansion": "string:boolean"},
    "validatingadmissionpolicies.admissionregistration.k8s.io": {"Validations": "integer"},
    "validatingwebhookconfigurations.admissionregistration.k8s.io": {"Webhooks": "integer"},
    "volumeattachments.storage.k8s.io": {"Attached": "boolean"},
}
# Where the command line keeps the order of its first release, and Kubernetes has another. `*` marks the
# columns that only `-o wide` shows.
_ORDERS: Final = {
    "events": "LAST SEEN,TYPE,REASON,OBJECT,SUBOBJECT*,SOURCE*,MESSAGE,FIRST SEEN*,COUNT*,NAME*",
    "serviceaccounts": "NAME,SECRETS,AGE",
}
_NAMES: Final = ("Name", "Attacher")


class _Column(NamedTuple):
    name: str
    # Its place in the strategy's row.
    at: int
    is_wide: bool
    declared: str
    actual: str


@cache
def _columns(kind: Kind) -> tuple[_Column, ...]:
    strategy = strategy_of(kind)
    headers = (*strategy.columns, *strategy.wide_columns)
    order = [*strategy.columns, *(f"{header}*" for header in strategy.wide_columns)]
    types = {"Created At": "date", **_TYPES.get(kind.resource, {})}
    columns = []
    for marked in _ORDERS[kind.resource].split(",") if kind.resource in _ORDERS else order:
        header = marked.removesuffix("*")
        name = _SPELT[header]
        declared, _, actual = types.get(name, "string").partition(":")
        columns.append(_Column(name, headers.index(header), marked != header, declared, actual or declared))
    return tuple(columns)


def column_definitions(kind: Kind) -> list[dict[str, Any]]:
    """The `columnDefinitions` of the kind's Table. Those that `-o wide` adds have priority 1."""
    return [
        {
            "name": column.name,
            "type": column.declared,
            "format": "name" if column.name in _NAMES else "",
            "description": COLUMN_DOCS[column.name],
            "priority": int(column.is_wide),
        }
        for column in _columns(kind)
    ]


def cells(kind: Kind, obj: ApiObject, now_ns: int) -> list[Any]:
    """The `cells` of an object's row, one for each column."""
    row = strategy_of(kind).table_row(obj, now_ns)
    return [_typed(row[column.at], column.actual) for column in _columns(kind)]


def _typed(text: str, of: str) -> str | int | bool:
    if of == "integer" and text != "<none>":
        return int(text)
    return text == "true" if of == "boolean" else text
