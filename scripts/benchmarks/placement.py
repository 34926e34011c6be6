"""The scheduling cycle without I/O: decisions per second on 5,000 nodes, beside those of kube-scheduler."""

import gc
import random
import time
from collections.abc import Callable, Sequence
from typing import Any

from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.pod_shape import shape_of
from orchestra.objects.codec import decode
from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.generic.lifecycle import prepare_create
from orchestra.pb import core
from scripts.benchmarks.figures import Figure
from scripts.benchmarks.kube_scheduler import Manifest, kube_scheduler

NODES = 5_000
DECISIONS = 20_000
# kube-scheduler places only the first pods. That favours it, because its cost grows with the pods that are placed.
PEER_DECISIONS = 1_000
ZONES = 10
WORKLOADS = 50
HOSTNAME = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"
REQUIRED, PREFERRED = (f"{how}DuringSchedulingIgnoredDuringExecution" for how in ("required", "preferred"))


def _labels(workload: int) -> dict[str, str]:
    return {"app": f"w{workload}"}


def _own_pods(workload: int, key: str) -> Manifest:
    return {"labelSelector": {"matchLabels": _labels(workload)}, "topologyKey": key}


def _in_one_zone(workload: int) -> Manifest:
    term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [f"z{workload % ZONES}"]}]}
    wish = {"weight": 10, "preference": {"matchExpressions": [{"key": ZONE, "operator": "Exists"}]}}
    return {"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}, PREFERRED: [wish]}}}


def _apart(workload: int) -> Manifest:
    return {"affinity": {"podAntiAffinity": {REQUIRED: [_own_pods(workload, HOSTNAME)]}}}


def _rather_apart(workload: int) -> Manifest:
    wish = {"weight": 100, "podAffinityTerm": _own_pods(workload, HOSTNAME)}
    return {"affinity": {"podAntiAffinity": {PREFERRED: [wish]}}}


def _spread(*keys: str) -> Callable[[int], Manifest]:
    how = {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    return lambda workload: {"topologySpreadConstraints": [_own_pods(workload, key) | how for key in keys]}


# Each case has a name, a number of workloads, and the rules in the spec of a workload's pods.
CASES: Sequence[tuple[str, int, Callable[[int], Manifest]]] = (
    ("none", 1, lambda _: {}),
    ("none", WORKLOADS, lambda _: {}),
    ("node affinity", WORKLOADS, _in_one_zone),
    ("required anti-affinity by hostname", WORKLOADS, _apart),
    ("preferred anti-affinity by hostname", WORKLOADS, _rather_apart),
    ("spread by zone", WORKLOADS, _spread(ZONE)),
    ("spread by zone and hostname", WORKLOADS, _spread(ZONE, HOSTNAME)),
)


def _nodes() -> list[Manifest]:
    status = {
        "allocatable": {"cpu": "32", "memory": "64Gi", "pods": "110"},
        "conditions": [{"type": "Ready", "status": "True"}],
    }
    return [
        {
            "metadata": {"name": f"n{at}", "labels": {HOSTNAME: f"n{at}", ZONE: f"z{at % ZONES}"}},
            "status": status,
        }
        for at in range(NODES)
    ]


def _template(workload: int, rules: Manifest) -> Manifest:
    requests = {"cpu": f"{100 + 5 * workload}m", "memory": f"{100 + 10 * workload}Mi"}
    container = {"name": "c", "image": f"w{workload}:1", "resources": {"requests": requests}}
    return {"metadata": {"labels": _labels(workload)}, "spec": {"containers": [container], **rules}}


def _replica_set(workload: int) -> Manifest:
    """kube-scheduler spreads the pods of an owner, as ours does, only if the owner exists."""
    spec = {"selector": {"matchLabels": _labels(workload)}, "template": _template(workload, {})}
    return {"metadata": {"name": f"w{workload}"}, "spec": spec}


def _pods(workloads: int, rules: Callable[[int], Manifest]) -> list[Manifest]:
    """The pods of all workloads, in a random order that is also the order of their names."""
    pods = []
    for number, workload in enumerate(random.Random(1).choices(range(workloads), k=DECISIONS)):
        pod = _template(workload, rules(workload))
        name = f"w{workload}"
        owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name, "uid": name, "controller": True}
        pod["metadata"] |= {"name": f"p{number:06}", "ownerReferences": [owner]}
        pods.append(pod)
    return pods


def _stored(message: Any, manifest: Manifest) -> Any:
    obj = with_defaults(decode(message, manifest).message)
    return prepare_create(obj, now_ns=time.time_ns(), uid=obj.metadata.name, name_suffix="")


def _decisions_per_s(nodes: Sequence[Manifest], manifests: Sequence[Manifest]) -> float:
    """Times what the scheduler does for each pod: it makes the shape, chooses a node, and counts the pod there."""
    view = ClusterView()
    for node in nodes:
        view.set_node(_stored(core.Node, node))
    cycle = SchedulingCycle(view)
    pods = [_stored(core.Pod, each) for each in manifests]
    # The collector would go through the manifests again and again, which a master does not hold.
    gc.collect()
    gc.freeze()
    began = time.perf_counter()
    for pod in pods:
        shape = shape_of(pod)
        decision = cycle.choose(shape)
        if decision.node is None:
            raise RuntimeError(f"pod {pod.metadata.name} fits nowhere: {decision.message}")
        view.place(pod.metadata.uid, decision.node, shape)
    seconds = time.perf_counter() - began
    gc.unfreeze()
    return len(pods) / seconds


async def schedule_per_s() -> list[Figure]:
    """Decisions per second, the first one of each shape included. Neither side's figure has any I/O."""
    nodes = _nodes()
    # Ours runs first, while no other program does.
    ours = [_decisions_per_s(nodes, _pods(workloads, rules)) for _, workloads, rules in CASES]
    figures = []
    async with kube_scheduler(nodes, [_replica_set(number) for number in range(WORKLOADS)]) as peer:
        for (name, workloads, rules), rate in zip(CASES, ours, strict=True):
            theirs = await peer.decisions_per_s(_pods(workloads, rules)[:PEER_DECISIONS])
            notes: dict[str, float | int | str] = {"shapes": workloads, "rules": name, "nodes": NODES}
            notes |= {"decisions": DECISIONS, "anchor_decisions": PEER_DECISIONS}
            anchor = "kube-scheduler, by its metric of algorithm time"
            figures.append(Figure("schedule_per_s", rate, "decisions/s", None, anchor, theirs, notes))
    return figures
