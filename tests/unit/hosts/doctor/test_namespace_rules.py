"""Each cause of denied namespaces has its own remedy, which `up` and the cluster's problems repeat."""

import pytest

from orchestra.base.system.namespace_rules import NamespaceRules, explain_denial
from orchestra.features.diagnosis.model.nodes import node_problems
from orchestra.hosts.local.node_limitations import limitation_warnings
from orchestra.objects.pods.isolation import NO_IMAGES_LABEL, USER_LABEL
from orchestra.pb import core
from orchestra_agent.node.facts import isolation_condition

CLONE = "kernel.unprivileged_userns_clone"


@pytest.mark.parametrize(
    ("rules", "remedy"),
    [
        (NamespaceRules(1000, is_restricted_by_apparmor=True), "`sudo /venv/orchestra doctor --fix`"),
        (NamespaceRules(1000, (CLONE,), is_restricted_by_apparmor=True), f"`sudo sysctl -w {CLONE}=1`"),
        (NamespaceRules(1000, (CLONE, "user.max_user_namespaces")), "=1 user.max_user_namespaces=15000`"),
        (NamespaceRules(1000, is_restricted_by_apparmor=True, container="docker"), "docker run --privileged"),
        (NamespaceRules(0, container="podman", has_seccomp_filter=True), "podman run --privileged"),
        (NamespaceRules(0, container="lxc"), "security.nesting=true"),
        (NamespaceRules(1000, has_seccomp_filter=True), "RestrictNamespaces"),
        (NamespaceRules(1000), "`sudo`"),
        (NamespaceRules(0), "CAP_SYS_ADMIN"),
    ],
)
def test_the_remedy_fits_the_cause(rules: NamespaceRules, remedy: str) -> None:
    denial = explain_denial(rules, "Operation not permitted", "/venv/orchestra")
    assert remedy in denial.remedy
    assert bool(denial.fix) == ("--fix" in remedy)
    node = core.Node(
        metadata={"name": "n1", "labels": {NO_IMAGES_LABEL: "true", USER_LABEL: "1000"}},
        status={
            "conditions": [{"type": "Ready", "status": "True"}, isolation_condition("host", 0, str(denial))]
        },
    )
    (warning,) = limitation_warnings([node])
    assert warning.startswith(f"containers with an image will not start, because {denial}.")
    (problem,) = node_problems([node], absent=())
    assert problem.subject.name == "n1"
    assert problem.cause == f"containers with an image do not start: {denial.cause}"
    assert (problem.remedy, problem.is_quiet) == (denial.remedy, False)
