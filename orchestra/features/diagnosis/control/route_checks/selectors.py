"""Finds the workload that a Service was meant for, if its selector matches no pod. It is pure."""

import json
import re
from collections.abc import Mapping

from orchestra.features.diagnosis.control.formatting import command, is_misspelling
from orchestra.features.diagnosis.control.permissions import listing
from orchestra.features.diagnosis.control.route_checks.observations import Cause, Observation
from orchestra.objects.kinds import STATEFUL_SET, kind_of
from orchestra.objects.kinds.families import RevisionedObject
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb


def labels_text(labels: Mapping[str, str]) -> str:
    """Returns labels as a selector in backticks, of a limited length."""
    text = ",".join(f"{key}={value}" for key, value in sorted(labels.items()))
    return f"`{text[:300]}`"


def nearly_selects(service: core.Service, workload: RevisionedObject) -> bool:
    """Whether one selected label is wrong: misspelled, under another key, or only on the workload itself."""
    labels = workload.spec.template.metadata.labels
    wrong = ((key, value) for key, value in service.spec.selector.items() if labels.get(key) != value)
    first = next(wrong, None)
    if first is None or next(wrong, None) is not None:
        return False
    key, value = first
    if workload.metadata.labels.get(key) == value:
        return True
    return _is_typo(value, labels[key]) if key in labels else value in labels.values()


def _is_typo(written: str, label: str) -> bool:
    """Values such as `worker1` and `worker2`, or `db` and `lb`, differ on purpose."""
    has_same_numbers = re.findall(r"\d+", written) == re.findall(r"\d+", label)
    return has_same_numbers and len(label) > 2 and is_misspelling(written, label)


def may_select_role(service: core.Service, workload: RevisionedObject) -> bool:
    """Whether a Service may be for the elected pod of a StatefulSet.

    That pod gets a further label such as role=primary, or writes the endpoints itself, as Patroni does.
    """
    labels = workload.spec.template.metadata.labels
    shared = [labels[key] == value for key, value in service.spec.selector.items() if key in labels]
    return kind_of(workload) is STATEFUL_SET and (all(shared) if shared else not service.spec.selector)


def wrong_selector(service: core.Service, workload: RevisionedObject, *, is_recent: bool) -> Observation:
    """Returns the fault of a Service that was meant for this workload."""
    name = ObjectName.of(workload)
    labels = workload.spec.template.metadata.labels
    selector = service.spec.selector
    fault = f"Its selector {labels_text(selector)} matches no pod" if selector else "It has no selector"
    correct = dict(sorted((workload.spec.selector.matchLabels or labels).items()))
    patch = {"spec": {"selector": {**dict.fromkeys(sorted(selector)), **correct}}}
    return Observation(
        pb.BUSY if is_recent else pb.BAD,
        f"{fault}, so it cannot answer. The pods of the {name.kind} {name.name} have {labels_text(labels)}.",
        (listing(kind_of(workload), name.namespace),),
        "Make it select those pods.",
        command("patch", ObjectName.of(service), "-p", json.dumps(patch, separators=(",", ":"))),
        is_minor=is_recent,
        cause=Cause.SELECTOR,
        intended=name,
    )
