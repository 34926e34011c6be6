"""emptyDir volumes of huge pages."""

import pytest

from orchestra.pb import core
from orchestra_agent.pod_model.spec.resources import container_limits, limits_of_pod
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.sources.empty_dir import huge_page_bytes


def pod_with(*sizes: str) -> core.Pod:
    """Returns a pod with one container for each page size, which requests 2Gi of such pages."""
    pod = core.Pod()
    for size in sizes:
        resources = pod.spec.containers.add(name=size.lower()).resources
        resources.requests[f"hugepages-{size}"].string = "2Gi"
        resources.limits[f"hugepages-{size}"].string = "2Gi"
    return pod


@pytest.mark.parametrize(
    ("medium", "sizes", "expected"),
    [
        ("HugePages", ["2Mi"], 2 << 20),
        ("HugePages-1Gi", ["2Mi", "1Gi"], 1 << 30),
        ("HugePages-2048Ki", ["2Mi"], 2 << 20),
    ],
)
def test_the_page_size_is_a_requested_one(medium: str, sizes: list[str], expected: int) -> None:
    assert huge_page_bytes(core.EmptyDirVolumeSource(medium=medium), pod_with(*sizes)) == expected


@pytest.mark.parametrize(
    ("medium", "sizes", "message"),
    [
        ("HugePages", [], "needs a request"),
        ("HugePages-1Gi", ["2Mi"], "needs a request"),
        ("HugePages", ["2Mi", "1Gi"], "several sizes"),
        ("HugePages-big", ["2Mi"], "no valid page size"),
    ],
)
def test_a_medium_that_fits_no_request_is_refused(medium: str, sizes: list[str], message: str) -> None:
    with pytest.raises(VolumeFailure, match=message):
        huge_page_bytes(core.EmptyDirVolumeSource(medium=medium), pod_with(*sizes))


def test_the_pod_has_the_pages_of_all_its_containers() -> None:
    pod = pod_with("2Mi", "1Gi")
    assert container_limits(pod, pod.spec.containers[0]).huge_pages == ((2 << 20, 2 << 30),)
    assert dict(limits_of_pod(pod, pids=0).huge_pages) == {2 << 20: 2 << 30, 1 << 30: 2 << 30}


@pytest.mark.parametrize("size", ["2Mi", "512"])
def test_a_limit_of_zero_asks_for_no_huge_pages(size: str) -> None:
    pod = core.Pod()
    resources = pod.spec.containers.add(name="main").resources
    resources.requests[f"hugepages-{size}"].string = "0"
    resources.limits[f"hugepages-{size}"].string = "0"
    assert container_limits(pod, pod.spec.containers[0]).huge_pages == ()
    assert limits_of_pod(pod, pids=0).huge_pages == ()
