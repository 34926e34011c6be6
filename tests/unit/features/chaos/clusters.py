"""Builds the inventories of small clusters."""

from dataclasses import replace

from orchestra.features.chaos.engine.applications import Inventory
from orchestra.objects import volumes
from orchestra.objects.codec import decode
from orchestra.pb import apps, core, storage

READY = {"conditions": [{"type": "Ready", "status": "True"}]}
CONTAINER = {
    "name": "main",
    "ports": [{"name": "web", "containerPort": 8080}],
    "readinessProbe": {"httpGet": {"path": "/ready", "port": "web"}},
}


def message(kind, **fields):
    decoded = decode(kind, fields)
    assert not decoded.problems
    return decoded.message


def node(name, *, is_ready=True):
    metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
    return message(core.Node, metadata=metadata, status=READY if is_ready else {})


def pod(name, node_name, *, owner="ReplicaSet/web-1", labels=(), annotations=(), is_ready=True, **spec):
    metadata = {
        "namespace": "default",
        "name": name,
        "labels": {"app": "web", "pod-template-hash": "1", **dict(labels)},
        "annotations": dict(annotations),
    }
    if owner:
        kind, owner_name = owner.split("/")
        version = {"Job": "batch/v1", "Database": "example.com/v1"}.get(kind, "apps/v1")
        metadata["ownerReferences"] = [
            {"apiVersion": version, "kind": kind, "name": owner_name, "controller": True}
        ]
    spec = {"containers": [CONTAINER], "nodeName": node_name, **spec}
    return message(core.Pod, metadata=metadata, spec=spec, status=READY if is_ready else {})


def service(**spec):
    ports = [{"port": 80, "targetPort": "web", "protocol": "TCP"}]
    spec = {"selector": {"app": "web"}, "clusterIP": "10.96.0.9", "ports": ports, **spec}
    return message(core.Service, metadata={"namespace": "default", "name": "web"}, spec=spec)


def web(*node_names, **spec):
    """Three nodes, and the Deployment web with its Service and a pod on each of the given nodes."""
    deployment = message(
        apps.Deployment,
        metadata={"namespace": "default", "name": "web"},
        spec={"replicas": len(node_names), "template": {"spec": {"containers": [CONTAINER], **spec}}},
    )
    pods = [pod(f"web-{index}", name, **spec) for index, name in enumerate(node_names)]
    return Inventory([node("n1"), node("n2"), node("n3")], pods, [deployment], [service()])


def web_with_claim(*node_names, annotations=()):
    """The pods share a provisioned volume on the first one's node."""
    volume = message(
        storage.PersistentVolume,
        metadata={
            "name": "pvc-1",
            "annotations": {volumes.PROVISIONED_BY: volumes.PROVISIONER, **dict(annotations)},
        },
        spec={"claimRef": {"namespace": "default", "name": "data"}},
        status={"phase": "Bound"},
    )
    volumes.set_home(volume, "volumes")
    volumes.set_node(volume, node_names[0])
    claim = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
    return replace(web(*node_names, volumes=[claim]), volumes=[volume])
