"""sig-network: packets between pods, and through Services."""

import asyncio
import socket

import pytest

from orchestra.objects.kinds import NODE, POD, SERVICE
from tests.conformance.netexec import SECONDS, ask, dial, pods_in
from tests.conformance.networking import BOTH, becomes, netexec, service
from tests.conformance.place import is_over, is_ready, pod, server, shell
from tests.needs import needs_pod_network

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("network"), needs_pod_network]

REFUSED = {"ConnectionRefusedError"}
# So many draws miss one of two pods once in 10^12 runs.
MANY = 41


async def started(place, *manifests):
    """The addresses of the pods once they are ready; by default of "a" on n1 and "b" on n2."""
    made = await place.create_all(*manifests or (netexec("a", "n1"), netexec("b", "n2")))
    return [(await place.until(POD, each.metadata.name, is_ready)).status.podIP for each in made]


def answering(client, host, port, protocol="tcp", times=MANY):
    """Who answers a pod, or with None the host."""
    if client is None:
        return pods_in(ask(host, port, protocol) for _ in range(times))
    return pods_in(dial(client, host, port, protocol, times))


async def serves(wanted, client, host, port, protocol="tcp"):
    def look():
        first = answering(client, host, port, protocol, 1)
        return first if REFUSED in (first, wanted) else answering(client, host, port, protocol)

    await asyncio.to_thread(becomes, look, set(wanted))


async def every_pod_reaches_every_pod(place, protocol):
    addresses = await started(place, netexec("a", "n1"), netexec("b", "n2"), netexec("c", "n2"))
    assert len(set(addresses)) == 3
    for client in addresses:
        for name, address in zip("abc", addresses, strict=True):
            assert dial(client, address, 8080, protocol) == {f"{name} {client} 8080"}


async def test_intra_pod_http(place):
    """intra-pod http"""
    await every_pod_reaches_every_pod(place, "tcp")


async def test_intra_pod_udp(place):
    """intra-pod udp"""
    await every_pod_reaches_every_pod(place, "udp")


async def test_node_pod_http(place):
    """node-pod http"""
    assert [answering(None, each, 8080, times=1) for each in await started(place)] == [{"a"}, {"b"}]


async def test_node_pod_udp(place):
    """node-pod udp"""
    assert [answering(None, each, 8080, "udp", 1) for each in await started(place)] == [{"a"}, {"b"}]


async def hand_made(place, *ends):
    """A Service without a selector, with a slice and a port for each (address, port). Its address."""
    ports = [{"name": f"p{at}", "port": 80 + at} for at in range(len(ends))]
    slices = [
        {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": f"s{at}", "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [address]}],
            "ports": [{"name": f"p{at}", "port": port}],
        }
        for at, (address, port) in enumerate(ends)
    ]
    return (await place.create(service(app="", ports=ports), *slices)).spec.clusterIP


async def test_several_slices_different_ips(place):
    """several slices: different IPs and ports"""
    a, b = await started(place)
    address = await hand_made(place, (a, 8080), (b, 8081))
    await serves("a", b, address, 80)
    await serves("b", a, address, 81)


async def test_several_slices_same_ip(place):
    """several slices: same IP, different ports"""
    a, b = await started(place)
    address = await hand_made(place, (a, 8080), (a, 8081))
    becomes(lambda: [dial(b, address, port) for port in (80, 81)], [{f"a {b} 8080"}, {f"a {b} 8081"}])


async def to_external_name(place, type_):
    a, _ = await started(place, netexec("a", "n1"), netexec("b", "n2", app="other"))
    before = await place.create(service(type=type_), service("other", "other"))
    await serves("a", a, "web", 80)
    target = f"other.{place.namespace}.svc.cluster.local"
    after = await place.patch(SERVICE, "web", {"spec": {"type": "ExternalName", "externalName": target}})
    assert (after.spec.clusterIP, after.spec.ports[0].nodePort) == ("", 0)
    await serves("b", a, "web", 80)
    await serves(REFUSED, a, before.spec.clusterIP, 80, "udp")
    return before


async def test_cluster_ip_to_external_name(place):
    """type ClusterIP to ExternalName"""
    await to_external_name(place, "ClusterIP")


async def test_node_port_to_external_name(place):
    """type NodePort to ExternalName"""
    before = await to_external_name(place, "NodePort")
    await serves(REFUSED, None, place.cluster.address("n1"), before.spec.ports[0].nodePort)


async def from_external_name(place, type_):
    await place.create(service(type="ExternalName", externalName="example.invalid"))
    a, _ = await started(place)
    after = await place.patch(SERVICE, "web", {"spec": {"type": type_, "externalName": None}})
    await serves("ab", a, after.spec.clusterIP, 80)
    await serves("ab", a, "web", 80)
    return after


async def test_external_name_to_cluster_ip(place):
    """type ExternalName to ClusterIP"""
    await from_external_name(place, "ClusterIP")


async def test_external_name_to_node_port(place):
    """type ExternalName to NodePort"""
    after = await from_external_name(place, "NodePort")
    await serves("ab", None, place.cluster.address("n2"), after.spec.ports[0].nodePort)


async def test_working_node_port_service(place):
    """working NodePort service"""
    made = await place.create(service(type="NodePort"))
    a, _ = await started(place)
    await serves("ab", a, "web", 80)
    for client in (a, None):
        for port in made.spec.ports:
            await serves("ab", client, made.spec.clusterIP, 80, port.name)
            for node in ("n1", "n2"):
                await serves("ab", client, place.cluster.address(node), port.nodePort, port.name)


async def with_affinity(place, type_, affinity):
    """(client, host, port) of a Service with two pods."""
    a, _ = await started(place)
    spec = (await place.create(service(type=type_, sessionAffinity=affinity))).spec
    return (
        (a, place.cluster.address("n2"), spec.ports[0].nodePort)
        if type_ == "NodePort"
        else (a, spec.clusterIP, 80)
    )


async def sticks(place, type_):
    where = await with_affinity(place, type_, "ClientIP")
    becomes(lambda: answering(*where, times=1) <= {"a", "b"}, True)
    (chosen,) = answering(*where)
    await place.patch(POD, chosen, {"metadata": {"labels": {"app": "none"}}})
    await serves({"a", "b"} - {chosen}, *where)


async def switches(place, type_):
    where = await with_affinity(place, type_, "None")
    await serves("ab", *where)
    await place.patch(SERVICE, "web", {"spec": {"sessionAffinity": "ClientIP"}})
    becomes(lambda: answering(*where) in ({"a"}, {"b"}), True)
    await place.patch(SERVICE, "web", {"spec": {"sessionAffinity": "None"}})
    await serves("ab", *where)


async def test_affinity_node_port(place):
    """affinity, NodePort"""
    await sticks(place, "NodePort")


async def test_affinity_cluster_ip(place):
    """affinity, ClusterIP"""
    await sticks(place, "ClusterIP")


async def test_switch_affinity_node_port(place):
    """switch affinity, NodePort"""
    await switches(place, "NodePort")


async def test_switch_affinity_cluster_ip(place):
    """switch affinity, ClusterIP"""
    await switches(place, "ClusterIP")


async def test_basic_endpoint_from_pods(place):
    """basic endpoint from pods"""
    address = (await place.create(service())).spec.clusterIP
    for name, node, wanted in (("a", "n1", "a"), ("b", "n2", "ab")):
        await started(place, netexec(name, node))
        await serves(wanted, None, address, 80)
    for name, wanted in (("a", "b"), ("b", REFUSED)):
        await place.delete(POD, name)
        await place.gone(POD, name)
        await serves(wanted, None, address, 80)


async def test_same_port_different_protocols(place):
    """same port, different protocols"""
    address = (await place.create(service())).spec.clusterIP
    a, _ = await started(place)
    for protocol in ("tcp", "udp"):
        await serves("ab", a, address, 80, protocol)
    await place.replace(SERVICE, "web", lambda found: found.spec.ports.pop())
    await serves(REFUSED, a, address, 80, "udp")
    assert answering(a, address, 80) == {"a", "b"}


async def test_multiport_endpoints(place):
    """multiport endpoints"""
    ports = [{"name": name, "port": port, "targetPort": name} for name, port in (("one", 80), ("two", 81))]
    await place.create(service(ports=ports))
    a, b = await started(
        place,
        netexec("a", "n1", ports=[{"name": "one", "containerPort": 8080}]),
        netexec("b", "n2", ports=[{"name": "two", "containerPort": 8081}]),
    )
    await serves("a", b, "web", 80)
    await serves("b", a, "web", 81)


@pytest.mark.beyond
async def test_a_udp_client_leaves_an_endpoint_that_has_left(place):
    address = (await place.create(service())).spec.clusterIP
    await started(place)
    await serves("ab", None, address, 80, "udp")
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(SECONDS)

        def name():
            client.sendto(b"GET /", (address, 80))
            try:
                return client.recv(100).split()[0].decode()
            except TimeoutError:
                # The flow was deleted between the question and its answer.
                return ""

        first = name()
        client.settimeout(1)
        await place.patch(POD, first, {"metadata": {"labels": {"app": "none"}}})
        becomes(name, "ab".replace(first, ""))


@pytest.mark.beyond
async def test_traffic_stays_on_its_node_or_in_its_zone(place):
    for node in ("n1", "n2"):
        await place.patch(NODE, node, {"metadata": {"labels": {"topology.kubernetes.io/zone": f"of-{node}"}}})
    await place.create(
        service("node", internalTrafficPolicy="Local"), service("zone", trafficDistribution="PreferClose")
    )
    a, b = await started(place)
    for name in ("node", "zone"):
        await serves("a", a, name, 80)
        await serves("b", b, name, 80)
    await place.patch(POD, "a", {"metadata": {"labels": {"app": "none"}}})
    await serves("b", a, "zone", 80)
    await serves(REFUSED, a, "node", 80, "udp")


@pytest.mark.beyond
async def test_a_service_leads_to_a_pod_on_the_network_of_its_node(place):
    await place.create(service(ports=[{**BOTH[0], "targetPort": "http"}]))
    on_host = pod("h", server(), labels={"app": "web"}, hostNetwork=True, nodeName="n2")
    a, h = await started(place, netexec("a", "n1", app="client"), on_host)
    assert h == place.cluster.address("n2")
    await serves("h", a, "web", 80)


@pytest.mark.beyond
async def test_a_pod_has_its_own_devices_sysctls_and_low_ports(place):
    listens = "perl -MIO::Socket::INET -e 'IO::Socket::INET->new(LocalPort => 80, Listen => 1) or die'"
    script = f"set -e; ls /sys/class/net; cat /proc/sys/net/ipv4/tcp_fin_timeout; {listens}"
    context = {"runAsUser": 1000, "sysctls": [{"name": "net.ipv4.tcp_fin_timeout", "value": "7"}]}
    said = await place.output(pod("p", shell(script), securityContext=context, restartPolicy="Never"))
    assert said.split() == ["eth0", "lo", "7"]
    unsafe = {"sysctls": [{"name": "net.core.somaxconn", "value": "7"}]}
    await place.create(pod("unsafe", securityContext=unsafe))
    assert (await place.until(POD, "unsafe", is_over)).status.reason == "SysctlForbidden"


@pytest.mark.beyond
async def test_two_containers_that_declare_one_port_both_listen(place):
    ready = {"readinessProbe": {"httpGet": {"port": "http"}, "periodSeconds": 1, "timeoutSeconds": 60}}
    await started(place, pod("p", server("one", **ready), server("two", **ready)))
    statuses = (await place.get(POD, "p")).status.containerStatuses
    assert [each.ports[0].hostPort for each in statuses] == [80, 20000]
