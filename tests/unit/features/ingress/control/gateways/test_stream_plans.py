"""TLSRoutes, TCPRoutes and UDPRoutes, from their objects to the route table and to EndpointSlices."""

from collections import Counter

import pytest

from orchestra.features.ingress.control.gateways.plans.inputs import ResourceRef
from orchestra.features.ingress.control.udp_endpoints import UdpBackend, weighted_slices
from orchestra.objects.network.endpoint_weights import ENDPOINT_WEIGHT, SHARES_MAX
from orchestra.pb import core, discovery
from orchestra_agent.network.services.endpoints import endpoints_of
from orchestra_agent.network.services.frontends import routable_endpoints
from tests.unit.features.ingress.control.gateways.planning import HTTP, Plans, https, said

PASSTHROUGH = "{name: through, port: 443, protocol: TLS, hostname: '*.p.test', tls: {mode: Passthrough}}"
TERMINATE = "{name: ends, port: 443, protocol: TLS, hostname: t.test, tls: {certificateRefs: [{name: tls}]}}"
TCP = "{name: tcp, port: 53, protocol: TCP}"
UDP = "{name: udp, port: 53, protocol: UDP}"
GATEWAY = ResourceRef("Gateway", "a", "g")


def accepted(plans):
    return [said(each["conditions"])["Accepted"] for each in plans.gateway_status()["listeners"]]


def test_which_listeners_can_share_a_port():
    plans = Plans()
    plans.gateway(PASSTHROUGH, TERMINATE, https(more="hostname: a.test"), TCP, UDP)
    assert accepted(plans) == ["True/Accepted"] * 5
    kinds = [[it["kind"] for it in each["supportedKinds"]] for each in plans.gateway_status()["listeners"]]
    assert kinds == [["TLSRoute"], ["TLSRoute"], ["HTTPRoute", "GRPCRoute"], ["TCPRoute"], ["UDPRoute"]]
    assert {name: (it.tls, it.tcp) for name, it in plans.fronts().items()} == {
        "a/g/443": (True, False),
        "a/g/53": (False, True),
    }
    plans.gateway(HTTP, "{name: tcp, port: 80, protocol: TCP}", UDP)
    assert accepted(plans) == ["False/ProtocolConflict", "False/ProtocolConflict", "True/Accepted"]


def test_a_tls_route_gets_its_names_and_other_names_are_rejected():
    plans = Plans()
    plans.gateway(PASSTHROUGH, TERMINATE)
    backends = "backendRefs: [{name: web, port: 80, weight: 3}, {name: web, namespace: b, port: 80}]"
    plans.route(backends, kind="TLSRoute", hostnames="x.p.test, t.test, else.test")
    assert plans.verdicts(kind="TLSRoute") == {
        "Accepted": "True/Accepted",
        "ResolvedRefs": "False/RefNotPermitted",
    }
    streams = {name: host.stream for name, host in plans.hosts("a/g/443").items() if host.HasField("stream")}
    assert {name: (bool(it.source), it.terminates_tls) for name, it in streams.items()} == {
        "": (False, False),
        "*.p.test": (False, False),
        "x.p.test": (True, False),
        "t.test": (True, True),
    }
    assert [(each.service, each.weight) for each in streams["t.test"].backends] == [("web", 3), ("", 1)]


def test_the_nodes_serve_only_the_ports_that_the_class_allows():
    plans = Plans(has_pool=False)
    plans.gateway(TCP, UDP, PASSTHROUGH)
    plan = plans.planner.gateways[GATEWAY]
    assert (list(plan.node_fronts), plan.udp_node_ports) == ([443], [])
    ports = {"orchestra.dev/node-ports": "53,443"}
    plans.put("GatewayClass", "/orchestra", "{controllerName: orchestra.dev/gateway}", **ports)
    plan = plans.planner.gateways[GATEWAY]
    assert (list(plan.node_fronts), plan.udp_node_ports) == ([53, 443], [53])


def test_the_oldest_udp_route_is_served_until_it_is_deleted():
    plans = Plans()
    plans.gateway(UDP)
    for name in ("old", "new"):
        plans.service(name, core.ServicePort(port=53, protocol="UDP"))
        plans.route(f"backendRefs: [{{name: {name}, port: 53}}]", name=name, kind="UDPRoute")
    udp = plans.planner.udp_routes
    newer = ResourceRef("UDPRoute", "a", "new")
    assert [each.service for each in udp.backends(GATEWAY, 53)] == ["old"]
    assert [each.winner for each in udp.conflicts_of(newer)] == ["UDPRoute/a/old"]
    assert not plans.entries
    plans.put("UDPRoute", "old", None)
    assert [each.service for each in udp.backends(GATEWAY, 53)] == ["new"]
    assert (udp.conflicts_of(newer), udp.gateways_using("a", "old")) == ([], set())
    plans.route(name="new", kind="UDPRoute")
    assert plans.verdicts("new", "UDPRoute")["ResolvedRefs"] == "False/UnsupportedProtocol"


def endpoint_slice(addresses, port=53, **annotations):
    return discovery.EndpointSlice(
        metadata={"annotations": annotations},
        addressType="IPv4",
        ports=[{"name": "dns", "port": port, "protocol": "UDP"}],
        endpoints=[{"addresses": [each], "conditions": {"ready": True}} for each in addresses],
    )


@pytest.mark.parametrize(
    "backends", [[(70, 1), (30, 1)], [(1, 3), (1, 7), (5, 0)], [(99, 1), (1, 2)], [(1, 230), (1, 1)]]
)
def test_a_node_divides_udp_flows_by_the_backends_weights(backends):
    """Each backend is its weight and its number of pods."""
    inputs = [
        UdpBackend("dns", weight, [endpoint_slice(f"10.0.{index}.{pod + 1}" for pod in range(pods))])
        for index, (weight, pods) in enumerate(backends)
    ]
    slices = [
        endpoint_slice(each.addresses, each.target_port, **{ENDPOINT_WEIGHT: str(each.weight)})
        for each in weighted_slices(inputs, "IPv4")
    ]
    chosen = endpoints_of(core.ServicePort(name="dns", protocol="UDP"), slices, "n1", local_only=True)
    shares = Counter(
        int(each.host.split(".")[2]) for each in routable_endpoints(chosen, 4, on_loopback=False)
    )
    total_weight = sum(weight for weight, pods in backends if pods)
    for index, (weight, pods) in enumerate(backends):
        assert shares[index] / shares.total() == pytest.approx(weight / total_weight if pods else 0, abs=0.03)


@pytest.mark.parametrize("weight", ["x", "-1", "²", str(SHARES_MAX)])
def test_an_invalid_or_excessive_weight_counts_as_none(weight):
    slices = [endpoint_slice(["10.0.0.1", "10.0.0.2"], **{ENDPOINT_WEIGHT: weight})]
    assert len(endpoints_of(core.ServicePort(name="dns", protocol="UDP"), slices, "n1")) == 2
