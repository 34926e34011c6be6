"""The plain rules that stand for a rule with a canary."""

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.rule_expansion import expand_rule


def test_a_canary_with_a_negative_weight_gets_no_requests():
    canary = routes.Canary(backend={"service": "new"}, weight=-(2**31), total_weight=100)
    weighted = next(expand_rule(routes.Rule(backends=[{"service": "old"}], canary=canary)))
    assert [(each.service, each.weight) for each in weighted.backends] == [("old", 100)]
