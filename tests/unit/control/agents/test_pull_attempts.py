"""A user without rights on nodes can have an image read, so that its VOLUMEs get claims."""

import pytest

from orchestra.api.grpc.security.rules import rules_for
from orchestra.control.agents.pull_attempts import plan_pull_attempts
from orchestra.objects.kinds.registry import Registry
from orchestra.pb.images_v1_pb2 import PullRequest
from orchestra.security.auth.default_roles import default_roles
from orchestra.security.auth.rules import allows
from tests.unit.features.vpn.test_vpn_gateways import node


@pytest.mark.parametrize(
    ("role", "node_name", "is_allowed"), [("edit", "", True), ("edit", "pi", False), ("view", "", False)]
)
def test_the_role_edit_may_pull_only_on_a_node_that_the_master_chooses(role, node_name, is_allowed):
    (rules,) = [each.rules for each in default_roles() if each.metadata.name == f"system:aggregate-to-{role}"]
    request = PullRequest(image="db", namespace="shop", node=node_name)
    (right,) = rules_for(Registry())["/orchestra.images.v1.Images/Pull"](request)
    assert (allows(rules, right), right.namespace) == (is_allowed, "" if node_name else "shop")


@pytest.mark.parametrize(
    ("policy", "expected"),
    [
        ("Never", [("pi", "Never"), ("vm", "Never")]),
        ("Always", [("pi", "Always"), ("vm", "Always")]),
        ("IfNotPresent", [("pi", "Never"), ("vm", "Never"), ("pi", "IfNotPresent"), ("vm", "IfNotPresent")]),
    ],
)
def test_a_public_vm_is_asked_last_and_gets_no_logins(policy, expected):
    nodes = [node("vm", "198.51.100.1"), node("off", "10.0.0.3", ready="False"), node("pi", "10.0.0.2")]
    nodes[0].status.nodeInfo.architecture = "amd64"
    attempts = plan_pull_attempts(PullRequest(image="db", policy=policy, secrets=[b"login"]), nodes)
    assert [(each.node, each.policy) for each in attempts] == expected
    assert {each.node for each in attempts if each.secrets} == {"pi"}
