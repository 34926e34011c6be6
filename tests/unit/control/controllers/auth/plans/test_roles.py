from orchestra.control.controllers.auth.plans.roles import plan
from orchestra.pb import rbac
from orchestra.security.auth.default_roles import AUTO_UPDATE, default_bindings


def settled():
    return {each.metadata.name: each for each in plan([], default_bindings())}


def planned(roles):
    return {each.metadata.name: each for each in plan(list(roles.values()), default_bindings())}


def test_one_plan_settles_everything():
    assert not planned(settled())


def test_a_default_role_gets_its_rules_back_unless_it_opts_out():
    roles = settled()
    del roles["system:discovery"].rules[:]
    assert planned(roles) == {"system:discovery": settled()["system:discovery"]}
    roles["system:discovery"].metadata.annotations[AUTO_UPDATE] = "false"
    assert not planned(roles)


def test_roles_that_select_each_other_keep_no_rule():
    selects = {"clusterRoleSelectors": [{"matchLabels": {"ring": "1"}}]}
    ring = {
        name: rbac.ClusterRole(
            metadata={"name": name, "labels": {"ring": "1"}},
            aggregationRule=selects,
            rules=[{"verbs": ["*"]}],
        )
        for name in "ab"
    }
    assert [list(role.rules) for role in planned(settled() | ring).values()] == [[], []]


def test_a_users_binding_with_a_default_name_is_not_widened():
    own = rbac.ClusterRoleBinding(metadata={"name": "system:discovery"}, roleRef={"name": "cluster-admin"})
    others = [each for each in default_bindings() if each.metadata.name != own.metadata.name]
    assert not list(plan(list(settled().values()), [*others, own]))
