"""Which backends wake, what HAProxy gets for them, and when they count as used."""

from dataclasses import replace

import pytest

from orchestra.objects.workloads.scale_to_zero import WAKES
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.endpoints import scale_to_zero_backends
from orchestra_agent.features.ingress.haproxy.backends import HELD
from orchestra_agent.features.ingress.haproxy.desired import (
    DesiredConfig,
    FrontListener,
    RequestCounters,
    host_key,
)
from orchestra_agent.features.ingress.haproxy.plan import ProxyPlan, ProxyPlanner
from orchestra_agent.features.ingress.haproxy.state import advance_state, fresh_state
from orchestra_agent.features.ingress.last_use import LastUseTracker
from tests.integration.features.ingress.haproxy.rig import PLAIN, backend, host, rule
from tests.unit.features.ingress.agent.test_orders import WEB, catalog_of

POD = ("10.244.1.2", 8000)
HOSTS = host("web.test", rule("", "web")), host("other.test", rule("", "other"))


def planned(*hosts: routes.Host, wakes: bool = True, is_awake: bool = False) -> ProxyPlan:
    wanted = DesiredConfig(
        {PLAIN.name: FrontListener(PLAIN, (("0.0.0.0", 80),))},
        {host_key(each): each for each in hosts},
        endpoints={WEB: frozenset([POD] * is_awake)},
    )
    return ProxyPlanner().plan(replace(wanted, scale_to_zero_ports=frozenset([WEB] * wakes)), {})


def test_a_backend_wakes_if_its_service_does_and_has_the_port_also_by_an_external_name() -> None:
    catalog, alias = catalog_of(POD[0]), ("shop", "alias", 80)
    spec = {"type": "ExternalName", "externalName": "web.default.svc.cluster.local"}
    catalog.set_service(core.Service(metadata={"namespace": "shop", "name": "alias"}, spec=spec))
    backends = [WEB, alias, ("default", "web", 81), ("default", "missing", 80)]
    assert scale_to_zero_backends(catalog, backends, "cluster.local") == {}
    for each in catalog.slices(WEB[:2]):
        each.metadata.annotations[WAKES] = "true"
    assert scale_to_zero_backends(catalog, backends, "cluster.local") == {WEB: WEB[:2], alias: WEB[:2]}


def test_the_setting_a_sleep_and_a_wake_need_no_reload_and_leave_other_backends_alone() -> None:
    state = fresh_state(planned(*HOSTS, wakes=False, is_awake=True))
    (other,) = (each.name for each in state.slots.values() if not each.rules and not each.enabled)
    steps = []
    for wakes, is_awake in ((True, True), (True, False), (True, True), (False, True)):
        state, change = advance_state(state, planned(*HOSTS, wakes=wakes, is_awake=is_awake))
        commands = [each.text for each in change.preparing + change.switching + change.clearing]
        assert not any(other in each for each in commands)
        steps.append([" ".join(each.split()[:2]) for each in commands])
    assert steps[1:] == [["disable server"] * 2, ["enable server"] * 2, ["disable server"]]


@pytest.mark.parametrize(
    ("protocol", "is_grpc", "ending"),
    [
        (routes.Backend.HTTP, False, "backup"),
        (routes.Backend.H2C, False, "backup proto h2"),
        (routes.Backend.HTTPS, False, "backup"),
        (routes.Backend.HTTPS, True, "backup proto h2"),
    ],
)
def test_only_the_first_passage_has_the_rules_and_leads_to_the_agent(protocol, is_grpc, ending) -> None:
    # Without HTTP/2, upgrades need no backends of their own.
    backends = [backend("web", protocol=protocol, tls={"no_http2": not is_grpc})]
    plan = planned(host("", rule(backends=backends, grpc=is_grpc, timeout_ms=-1)), is_awake=True)
    first, second = (pool for pool in plan.pools.values() if pool.servers)
    assert first.servers[HELD].endswith(ending)
    assert first.servers == {**second.servers, HELD: first.servers[HELD]}
    assert HELD not in second.servers


IDLE = RequestCounters(0, {WEB: (0, 7)})


@pytest.mark.parametrize(
    ("second", "used_at"),
    [
        (IDLE, 1),
        (replace(IDLE, old_worker_endpoints=frozenset([("10.244.1.3", 8000)])), 1),
        (replace(IDLE, requests={WEB: (0, 7), ("default", "other", 80): (1, 9)}), 1),
        (RequestCounters(0, {WEB: (0, 8)}), 2),
        (RequestCounters(0, {WEB: (0, 7), ("shop", "alias", 80): (0, 1)}), 2),
        (replace(IDLE, reloads=1), 2),
        # What was open at the second reading has ended at some time before the third.
        (RequestCounters(0, {WEB: (1, 7)}), 3),
        (replace(IDLE, old_worker_endpoints=frozenset([POD])), 3),
    ],
)
def test_a_service_was_used_until_the_first_reading_after_its_last_request(second, used_at) -> None:
    services = {WEB: "default/web", ("shop", "alias", 80): "default/web"}
    ended = RequestCounters(
        second.reloads, {port: (0, total) for port, (_, total) in second.requests.items()}
    )
    use = LastUseTracker()
    for now, counters in enumerate((IDLE, second, ended, ended), 1):
        use.record(counters, services, {"default/web": [POD]}, now)
    assert use.used_at == {"default/web": used_at}
