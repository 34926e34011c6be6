"""The division of hash values among endpoints."""

from collections import Counter

import pytest

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import DesiredConfig, FrontListener, host_key
from orchestra_agent.features.ingress.haproxy.endpoint_tables import divide_hash_values
from orchestra_agent.features.ingress.haproxy.plan import ProxyPlanner


def owners(count, first=0):
    """The owner of each value of three digits."""
    table = divide_hash_values([f"10.0.0.{number}" for number in range(first, count)])
    values = (f"{value:03X}" for value in range(4096))
    return [table.get(value) or table.get(value[:2]) or table[""] for value in values]


@pytest.mark.parametrize("count", [1, 2, 3, 10, 100])
def test_the_shares_are_even_and_only_a_changed_endpoints_share_moves(count):
    before = owners(count)
    shares = Counter(before)
    assert len(shares) == count
    assert 0.4 < min(shares.values()) * count / 4096 <= max(shares.values()) * count / 4096 < 1.7
    after = owners(count + 1)
    assert {new for old, new in zip(before, after, strict=True) if old != new} == {f"10.0.0.{count}"}
    without_first = owners(count + 1, first=1)
    assert {old for old, new in zip(after, without_first, strict=True) if old != new} == {"10.0.0.0"}


def test_one_endpoint_needs_one_entry():
    assert divide_hash_values(["a"]) == {"": "a"}


def test_the_backends_of_one_service_share_a_table():
    host = routes.Host(front="f", name="a.org")
    for path in ("/a", "/b"):
        host.rules.add(
            path={"type": routes.Match.PREFIX, "value": path},
            backends=[{"namespace": "default", "service": "web", "port": 80, "weight": 1}],
            balancing={"affinity": {"name": "id", "path": path, "salt": "uid", "rebalances": True}},
        )
    listeners = {"f": FrontListener(routes.Front(name="f", port=80), (("127.0.0.1", 80),))}
    endpoints = {("default", "web", 80): frozenset([("10.0.0.1", 80), ("10.0.0.2", 80)])}
    desired = DesiredConfig(listeners, {host_key(host): host}, endpoints=endpoints)
    first, second = (pool.entries for pool in ProxyPlanner().plan(desired, {}).pools.values() if pool.entries)
    assert first is second
