"""Requests for GPUs become limits of nvidia.com/gpu."""

import pytest

from tests.unit.compose.conversion.converting import node, run, service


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
        (reserving("capabilities: [tpu]"), None, "only NVIDIA's GPUs"),
    ],
)
def test_each_form_of_request(keys, count, warning):
    converted = run(service(keys), nodes=nodes_with(4, 0, 2))
    assert gpus_of(converted) == count
    assert warning in converted.notes("warning")
    assert bool(warning) == bool(converted.notes("warning"))


def test_without_a_device_plugin_the_service_runs_without_a_gpu():
    converted = run(service("gpus: all"))
    assert gpus_of(converted) is None
    assert "no node has nvidia.com/gpu" in converted.notes("warning")
