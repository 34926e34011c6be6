"""Which pods stay on a machine that shuts down."""

import pytest

from orchestra.objects.pods.fencing import AT_MOST_ONE, LONG_LEASE, PINNED
from orchestra.objects.pods.isolation import DOCKER_OPTIONS, RESUMES
from orchestra.objects.volumes import MIRROR
from orchestra.objects.volumes.failover_readiness import AGEING, REPLICA_STATE
from orchestra.pb import core
from orchestra_agent.pods.managers.node_shutdown import staying_pods
from tests.mirrored_volumes import mirrored_volume, mount_claim

COMPOSE = {DOCKER_OPTIONS: "{}"}


@pytest.mark.parametrize(
    ("kind", "annotations", "storage", "stays_in"),
    [
        ("ReplicaSet", {}, "", ""),
        ("StatefulSet", {}, "local", ""),
        ("ReplicaSet", {}, "emptyDir", "reboot"),
        ("ReplicaSet", COMPOSE, "", "reboot"),
        ("Job", {**COMPOSE, RESUMES: "true"}, "", "reboot"),
        ("Job", COMPOSE, "", "reboot poweroff"),
        ("DaemonSet", COMPOSE, "", "reboot poweroff"),
        ("StatefulSet", COMPOSE, "local", "reboot poweroff"),
        ("StatefulSet", {**COMPOSE, AT_MOST_ONE: PINNED}, "", "reboot poweroff"),
        ("StatefulSet", {**COMPOSE, AT_MOST_ONE: PINNED, LONG_LEASE: "true"}, "", "reboot"),
        ("StatefulSet", {**COMPOSE, AT_MOST_ONE: "true"}, "", ""),
        ("StatefulSet", {**COMPOSE, AT_MOST_ONE: PINNED}, "mirrored", ""),
        ("StatefulSet", COMPOSE, "replicated", ""),
    ],
)
def test_pods_keep_their_files_unless_that_prevents_a_failover(kind, annotations, storage, stays_in) -> None:
    pod = core.Pod(metadata={"namespace": "default", "uid": "1", "annotations": annotations})
    pod.metadata.ownerReferences.add(kind=kind, controller=True)
    volume = mirrored_volume()
    if storage == "emptyDir":
        pod.spec.volumes.add().volumeSource.emptyDir.SetInParent()
    elif storage:
        mount_claim(pod)
    if storage != "mirrored":
        del volume.metadata.annotations[MIRROR]
    if storage == "replicated":
        volume.metadata.annotations[REPLICA_STATE] = AGEING
    for event in ("reboot", "poweroff"):
        assert bool(staying_pods([pod], [volume], "a", reboots=event == "reboot")) == (event in stays_in)
