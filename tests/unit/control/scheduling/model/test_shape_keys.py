"""A pod's excerpt keeps all that its shape depends on, and is the same for the pods of one template."""

import pytest

from orchestra.control.scheduling.model.pod_shape import read_shape, shape_of
from orchestra.control.scheduling.model.shape_keys import excerpt_of
from orchestra.pb import core
from tests.unit.control.scheduling.making import labelled, spread

CPU = {"cpu": {"string": "3"}}


@pytest.mark.parametrize(
    "change",
    [
        {"metadata": {"namespace": "other"}},
        {"metadata": {"labels": {"tier": "a"}}},
        {"metadata": {"annotations": {"orchestra.dev/pod-security": "baseline"}}},
        {"metadata": {"annotations": {"orchestra.dev/pod-security": "baseline", "long": "x" * 9000}}},
        {"metadata": {"ownerReferences": [{"uid": "set", "controller": True}]}},
        {"metadata": {"deletionTimestamp": {"seconds": 5}}},
        {"spec": {"hostUsers": False}},
        {"spec": {"overhead": CPU}},
        {"spec": {"tolerations": [{"operator": "Exists"}]}},
        {"spec": {"topologySpreadConstraints": spread("web").topologySpreadConstraints}},
        {"spec": {"volumes": [{"volumeSource": {"image": {"reference": "data:1"}}}]}},
        {"spec": {"initContainers": [{"restartPolicy": "Always", "ports": [{"hostPort": 80}]}]}},
        {"spec": {"containers": [{"securityContext": {"runAsUser": 0}}]}},
        {"status": {"qosClass": "Burstable"}},
        {"status": {"containerStatuses": [{"name": "c", "allocatedResources": CPU}]}},
        {"status": {"containerStatuses": [{"name": "c", "resources": {"requests": CPU}}]}},
    ],
)
def test_what_changes_a_shape_is_kept(change):
    pod = labelled("web", cpu="1")
    before = shape_of(pod)
    pod.MergeFrom(core.Pod(**change))
    assert shape_of(pod) == read_shape(pod) != before


def test_the_pods_of_a_template_have_one_excerpt():
    def replica(name):
        pod = labelled("web", owner="set")
        pod.metadata.name = pod.metadata.uid = pod.spec.nodeName = pod.status.podIP = name
        pod.spec.volumes.add(name=name).volumeSource.projected.SetInParent()
        pod.spec.containers[0].volumeMounts.add(name=name)
        pod.status.conditions.add(type="Ready", lastTransitionTime={"seconds": len(name)})
        pod.status.containerStatuses.add(name="c", containerID=name)
        return pod

    assert excerpt_of(replica("one")) == excerpt_of(replica("other"))
