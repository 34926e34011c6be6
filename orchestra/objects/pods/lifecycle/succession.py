"""What a new pod takes over from its workload and from finished pods: stopped containers, files and logs.

A finished pod cannot run again. So to start an exited container of a Job, the Job is created again, and its
new pod continues with the files of the finished one, its *predecessor*.
"""

import json
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from orchestra.objects.pods.dns import is_hostname
from orchestra.objects.pods.lifecycle import requests
from orchestra.objects.pods.phases import PREDECESSORS, STATE_PREFIX, STOPPED, STOPPED_CONTAINERS
from orchestra.pb import core

_WEIGHT_MAX: Final = 100


class Predecessor(NamedTuple):
    uid: str
    node: str
    hostname: str


def format_predecessors(pods: Iterable[core.Pod]) -> str:
    """Returns the value of the annotation PREDECESSORS."""
    entries = (
        Predecessor(
            pod.metadata.uid,
            pod.spec.nodeName,
            pod.spec.hostnameOverride or pod.spec.hostname or pod.metadata.name,
        )
        for pod in pods
    )
    return json.dumps([each._asdict() for each in entries])


def predecessors_in(annotations: Mapping[str, str]) -> list[Predecessor]:
    """Parses the annotation PREDECESSORS. Returns [] if it is missing or damaged."""
    try:
        entries = json.loads(annotations.get(PREDECESSORS, "[]"))
        return [Predecessor(*(str(each[key]) for key in Predecessor._fields)) for each in entries]
    except (ValueError, RecursionError, KeyError, TypeError):
        return []


def inherit(pod: core.Pod, workload_annotations: Mapping[str, str]) -> None:
    """Applies a workload's annotations STOPPED_CONTAINERS and PREDECESSORS to a pod that it creates."""
    annotations = pod.metadata.annotations
    for name in requests.listed_containers(workload_annotations, STOPPED_CONTAINERS):
        annotations[STATE_PREFIX + name] = STOPPED
    predecessors = predecessors_in(workload_annotations)
    if not predecessors:
        return
    annotations[PREDECESSORS] = workload_annotations[PREDECESSORS]
    spec = pod.spec
    for node in sorted({each.node for each in predecessors}):
        term = spec.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution.add()
        term.weight = _WEIGHT_MAX
        term.preference.matchFields.add(key="metadata.name", operator="In", values=[node])
    has_own_hostname = spec.hostnameOverride or spec.hostNetwork or spec.setHostnameAsFQDN
    if len(predecessors) == 1 and not has_own_hostname and is_hostname(predecessors[0].hostname):
        spec.hostnameOverride = predecessors[0].hostname
