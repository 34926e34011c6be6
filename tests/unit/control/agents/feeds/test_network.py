"""Which nodes the others may expect to answer their probes, and which they know only by address."""

import pytest

from orchestra.control.agents.feeds.network import address_without_cidrs, answers_probes
from orchestra.objects.pods.network import NO_RANGE
from orchestra.pb import core


@pytest.mark.parametrize(
    ("ready", "status", "reason", "expected"),
    [
        ("True", "True", "Routes", True),
        ("True", "False", "NoAnswer", True),
        ("Unknown", "True", "Routes", False),
        ("True", "False", "HostNetwork", False),
    ],
)
def test_a_node_is_awake_if_it_is_ready_and_its_agent_answers(ready, status, reason, expected):
    conditions = [
        {"type": "Ready", "status": ready},
        {"type": "PodNetwork", "status": status, "reason": reason},
    ]
    assert answers_probes(core.Node(status={"conditions": conditions})) is expected


@pytest.mark.parametrize(("why", "expected"), [(NO_RANGE, ""), ("all ranges are taken", "10.0.0.1")])
def test_a_node_that_can_get_no_range_is_announced_and_a_joining_one_is_not(why, expected):
    status = {
        "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}],
        "conditions": [{"type": "PodNetwork", "status": "False", "message": f"pods share it: {why}"}],
    }
    assert address_without_cidrs(core.Node(status=status)) == expected
    assert address_without_cidrs(core.Node(status=status, spec={"podCIDRs": ["10.244.0.0/24"]})) == ""
