"""Requests for GPUs become CDI devices, or limits of nvidia.com/gpu where NVIDIA's device plugin runs."""

import pytest

from orchestra.objects.pods.isolation import CDI_DEVICES
from tests.unit.features.compose.conversion.converting import node, run, service


def nodes_with(*counts):
    nodes = [node(f"n{number}") for number in range(len(counts))]
    for each, count in zip(nodes, counts, strict=True):
        each.status.capacity["nvidia.com/gpu"].string = str(count)
    return nodes


def reserving(request):
    return f"deploy: {{resources: {{reservations: {{devices: [{{{request}}}]}}}}}}"


def gpus_of(converted):
    limit = converted.container("app").resources.limits.get("nvidia.com/gpu")
    return limit and limit.string


@pytest.mark.parametrize(
    ("keys", "count", "warning"),
    [
        ("gpus: all", "2", ""),
        ("runtime: nvidia", "2", ""),
        ("devices: [nvidia.com/gpu=all]", "2", ""),
        (reserving("capabilities: [gpu]"), "2", ""),
        ("runtime: nvidia, " + reserving("driver: nvidia, count: 1, capabilities: [gpu]"), "1", ""),
        (reserving("device_ids: ['3'], capabilities: [gpu]"), "1", "the device plugin chooses which"),
        (reserving("count: 7, capabilities: [gpu]"), "7", "need 7 GPUs, and the nodes have 6"),
        (reserving("capabilities: [tpu]"), None, "the drivers are nvidia, amd and cdi"),
    ],
)
def test_each_form_of_request(keys, count, warning):
    converted = run(service(keys), nodes=nodes_with(4, 0, 2))
    assert gpus_of(converted) == count
    assert warning in converted.notes("warning")
    assert bool(warning) == bool(converted.notes("warning"))


def test_without_a_device_plugin_or_a_cdi_spec_the_service_runs_without_a_gpu():
    converted = run(service("gpus: all"))
    assert gpus_of(converted) is None
    assert "no node has nvidia.com/gpu" in converted.notes("warning")
    assert "cdiDevices" not in converted.options("app")


def nodes_with_specs(*devices):
    nodes = [node(f"n{number}") for number in range(len(devices))]
    for each, names in zip(nodes, devices, strict=True):
        each.metadata.annotations[CDI_DEVICES] = names
    return nodes


NVIDIA = "nvidia.com/gpu=0,nvidia.com/gpu=1,nvidia.com/gpu=GPU-f0,nvidia.com/gpu=all"


@pytest.mark.parametrize(
    ("keys", "devices", "warning"),
    [
        ("gpus: all", "nvidia.com/gpu=all", ""),
        ("gpus: [{count: 2}]", "nvidia.com/gpu=0 nvidia.com/gpu=1", ""),
        ("runtime: nvidia", "nvidia.com/gpu=all", ""),
        ("runtime: nvidia, environment: {NVIDIA_VISIBLE_DEVICES: '1'}", "nvidia.com/gpu=1", ""),
        ("runtime: nvidia, environment: {NVIDIA_VISIBLE_DEVICES: void}", "", ""),
        ("devices: [example.org/stick=a]", "example.org/stick=a", ""),
        (reserving("driver: nvidia, device_ids: [GPU-f0], capabilities: [gpu]"), "nvidia.com/gpu=GPU-f0", ""),
        (
            reserving("driver: cdi, device_ids: [example.org/stick=a], capabilities: []"),
            "example.org/stick=a",
            "",
        ),
        (reserving("count: 3, capabilities: [gpu]"), "", "no node has nvidia.com/gpu=2"),
        ("devices: [example.org/stick=b]", "", "no node has a CDI spec for example.org/stick=b"),
        ("devices: [example.org/stick=a], gpus: all", "nvidia.com/gpu=all", "no single node has all of"),
    ],
)
def test_without_a_device_plugin_requests_become_cdi_devices(keys, devices, warning):
    converted = run(service(keys), nodes=nodes_with_specs(NVIDIA, "example.org/stick=a"))
    assert converted.options("app").get("cdiDevices", []) == devices.split()
    assert gpus_of(converted) is None
    assert warning in converted.notes("warning")
    assert bool(warning) == bool(converted.notes("warning"))


def test_a_request_without_a_driver_takes_the_gpus_that_the_nodes_have():
    converted = run(service("gpus: all"), nodes=nodes_with_specs("amd.com/gpu=all"))
    assert converted.options("app")["cdiDevices"] == ["amd.com/gpu=all"]


def test_a_user_who_cannot_list_nodes_keeps_the_gpus_of_the_device_plugin():
    deployed = run(service("gpus: [{count: 1}]"), nodes=nodes_with(2))
    assert gpus_of(run(service("gpus: [{count: 1}]"), nodes=(), after=deployed)) == "1"
    assert run(service("gpus: all"), nodes=()).options("app")["cdiDevices"] == ["nvidia.com/gpu=all"]


def test_a_bad_name_is_an_error():
    assert "is not the name of a CDI device" in run(service("devices: [a=b]"), may_fail=True).notes("error")
