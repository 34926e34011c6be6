"""Which nodes the others may expect to answer their probes."""

import pytest

from orchestra.control.agents.feeds.network import answers_probes
from orchestra.pb import core


@pytest.mark.parametrize(
    ("ready", "status", "reason", "version", "expected"),
    [
        ("True", "True", "Routes", "v0.5.0", True),
        ("True", "False", "NoAnswer", "v0.5.0", True),
        ("Unknown", "True", "Routes", "v0.5.0", False),
        ("True", "False", "HostNetwork", "v0.5.0", False),
        ("True", "True", "Routes", "v0.4.0", False),
    ],
)
def test_a_node_is_awake_if_it_is_ready_and_its_agent_answers(ready, status, reason, version, expected):
    conditions = [
        {"type": "Ready", "status": ready},
        {"type": "PodNetwork", "status": status, "reason": reason},
    ]
    assert (
        answers_probes(core.Node(status={"conditions": conditions, "nodeInfo": {"kubeletVersion": version}}))
        is expected
    )
