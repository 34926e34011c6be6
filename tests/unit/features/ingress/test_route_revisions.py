"""An agent serves a rule only if it knows the rule's revision."""

import pytest

from orchestra.features.ingress.model.route_revisions import ROUTES_REVISION, guard_rule, unguard_rules
from orchestra.pb import routes_v1_pb2 as routes


def rule_of(revision: int) -> routes.Rule:
    return routes.Rule(path={"value": "/admin"}, backends=[{"service": "web"}], revision=revision)


def served(rule: routes.Rule) -> routes.Rule:
    return unguard_rules(routes.Host(rules=[guard_rule(rule)])).rules[0]


@pytest.mark.parametrize("revision", [0, ROUTES_REVISION])
def test_a_known_revision_is_served(revision: int) -> None:
    assert served(rule_of(revision)) == rule_of(revision)


def test_a_later_revision_gets_an_error_at_the_same_path() -> None:
    rule = served(rule_of(ROUTES_REVISION + 1))
    assert (rule.path.value, rule.answer.status, list(rule.backends)) == ("/admin", 503, [])
