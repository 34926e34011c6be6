"""Nodes, ReplicaSets and pods for the plans of maintenance."""

from orchestra.objects.nodes.reboot_conditions import CAN_REBOOT
from orchestra.pb import apps, core, meta


def node(name: str, cpus: int = 4) -> core.Node:
    made = core.Node(metadata=meta.ObjectMeta(name=name))
    made.status.conditions.add(type="Ready", status="True")
    made.status.conditions.add(type=CAN_REBOOT, status="True")
    made.status.allocatable["cpu"].string = str(cpus)
    made.status.allocatable["memory"].string = f"{cpus}Gi"
    return made


def workload(name: str, places: str) -> tuple[apps.ReplicaSet, list[core.Pod]]:
    """places: a letter for the node of each pod; a capital if it is not ready; ? if no node fits."""
    owner = apps.ReplicaSet(metadata=meta.ObjectMeta(name=name, namespace="default", uid=name))
    owner.spec.replicas = len(places)
    pods = []
    for number, place in enumerate(places):
        pod = core.Pod(
            metadata=meta.ObjectMeta(name=f"{name}-{number}", namespace="default", uid=f"{name}-{number}")
        )
        pod.metadata.ownerReferences.add(kind="ReplicaSet", name=name, uid=name, controller=True)
        pod.spec.nodeName = place.lower().strip("?")
        pod.status.phase = "Running" if place.islower() else "Pending"
        pod.status.conditions.add(type="Ready", status=str(place.islower()))
        pod.status.conditions.add(type="PodScheduled", status=str(place != "?"))
        pods.append(pod)
    return owner, pods
