"""What the outcomes of a node's test pods mean."""

from pathlib import Path

import pytest

from orchestra.hosts.node_check import pods
from orchestra.images.distribution.registries import Registries
from orchestra.images.oci.references import CHECK_REPOSITORY, parse_reference
from orchestra.pb import core


@pytest.mark.parametrize(
    ("state", "why"),
    [
        ({"waiting": {"reason": "ContainerCreating"}}, ""),
        ({"terminated": {"exitCode": 0, "message": "done"}}, ""),
        ({"waiting": {"reason": "ErrImagePull", "message": "the disk is full"}}, "the disk is full"),
        ({"terminated": {"exitCode": 127}}, "it has exited with code 127"),
    ],
)
def test_a_pod_that_cannot_succeed_is_not_waited_for(state: dict, why: str) -> None:
    assert pods.why_stuck(core.Pod(status={"containerStatuses": [{"state": state}]})) == why


def test_only_a_complete_report_counts() -> None:
    assert pods.probe_limitations("") is None
    assert pods.probe_limitations("no DNS\ndo") is None
    assert pods.probe_limitations("no DNS\ndone") == ["in a test pod, no DNS"]
    assert pods.probe_limitations("done") == []


def test_a_node_without_working_services_gets_no_pod_that_listens() -> None:
    objects = list(pods.cluster_objects("check", "n" * 253, pods.NodeReport(image="image")))
    assert [each["kind"] for each in objects] == ["PersistentVolumeClaim", "Pod"]
    assert "listen" not in str(objects)


def test_a_mirror_for_all_registries_is_not_asked_for_the_test_image() -> None:
    document = {
        "mirrors": {"*": {"endpoint": ["https://mirror.test"]}},
        "disable-default-registry-endpoint": True,
    }
    registries = Registries(document, Path("registries.yaml"))
    for repository, host in ((CHECK_REPOSITORY, "127.0.0.1:5000"), ("web", "mirror.test")):
        (source,) = registries.places(parse_reference(f"127.0.0.1:5000/{repository}"))
        assert source.host == host
