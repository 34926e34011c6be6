"""Validation of restartPolicy and restartPolicyRules."""

import pytest

from orchestra.objects.codec import from_manifest
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.validation import validate_create, validate_status_update
from orchestra.pb import core

RESTART = {"action": "Restart", "exitCodes": {"operator": "In", "values": [42]}}


def test_only_never_restarted_containers_stay_terminated():
    def pod(state, **container):
        found = core.Pod()
        found.metadata.name = "p"
        found.spec.restartPolicy = "Never"
        found.spec.containers.add(name="a", **container)
        getattr(found.status.containerStatuses.add(name="a").state, state).SetInParent()
        return found

    def refused(**container):
        return validate_status_update(pod("running", **container), pod("terminated", **container))

    assert len(refused()) == 1
    assert refused(restartPolicy="OnFailure") == []
    rule = core.ContainerRestartRule(action="Restart")
    assert refused(restartPolicy="Never", restartPolicyRules=[rule]) == []


def said(field="containers", **container):
    mains = [{"name": "a", "command": ["true"]}]
    spec = {"containers": mains, field: [{"name": "x", "command": ["true"], **container}]}
    obj, violations = from_manifest(
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "d"}, "spec": spec}
    )
    assert violations == []
    set_defaults(obj)
    return [str(violation) for violation in validate_create(obj)]


@pytest.mark.parametrize("field", ["containers", "initContainers"])
@pytest.mark.parametrize("policy", ["Always", "OnFailure", "Never"])
def test_containers_can_have_restart_policy_and_rules(field, policy):
    assert said(field, restartPolicy=policy, restartPolicyRules=[RESTART]) == []


@pytest.mark.parametrize(
    ("container", "why"),
    [
        ({"restartPolicy": "Sometimes"}, 'restartPolicy: Unsupported value: "Sometimes"'),
        ({"restartPolicyRules": [RESTART]}, "restartPolicy: Required value: must specify restartPolicy when"),
        (
            {"restartPolicy": "Never", "restartPolicyRules": [RESTART] * 21},
            "restartPolicyRules: Too many: 21: must have at most 20 items",
        ),
        (
            {"restartPolicy": "Never", "restartPolicyRules": [{**RESTART, "action": "Stop"}]},
            'restartPolicyRules[0].action: Unsupported value: "Stop"',
        ),
        (
            {"restartPolicy": "Never", "restartPolicyRules": [{"action": "Restart"}]},
            "restartPolicyRules[0].exitCodes: Required value: must be specified",
        ),
        ({"lifecycle": {"stopSignal": "SIGNOT"}}, 'lifecycle.stopSignal: Unsupported value: "SIGNOT"'),
    ],
)
def test_invalid_rules_are_rejected(container, why):
    (refused,) = said(**container)
    assert refused.startswith(f"spec.containers[0].{why}")
