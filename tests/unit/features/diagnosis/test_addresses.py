"""The links to an application, as the dashboard and `orchestra status` show them."""

import pytest

from orchestra.features.diagnosis.control.addresses import addresses_for, no_urls
from orchestra.features.diagnosis.control.exposure.ports import host_port_openings
from orchestra.features.diagnosis.control.exposure.reach import Nodes
from orchestra.objects.network.published_ports import HOST_IP, HOST_PORTS_CLASS
from orchestra.objects.pods.network import HOST_NETWORK_LABEL
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import core
from tests.unit.features.ingress.control.leader import ingress


@pytest.mark.parametrize(
    ("path", "link"),
    [
        ("/v1.0/", "http://a.org/v1.0/"),
        ("/grafana/?(.*)", "http://a.org/grafana"),
        ("/dashboard(/|$)(.*)", "http://a.org/dashboard"),
        ("/*", "http://a.org"),
    ],
)
def test_a_link_has_only_the_plain_beginning_of_a_regular_expression(path, link):
    service = core.Service(metadata={"name": "web"}, spec={"selector": {"app": "web"}})
    served = ingress("web", f"a.org{path} web ImplementationSpecific")
    served.status.loadBalancer.ingress.add(ip="192.0.2.1")
    assert addresses_for({"app": "web"}, [service], [served], no_urls).built_in == [link]


@pytest.mark.parametrize(
    ("node", "annotations", "host"),
    [
        ("127.77.0.11", {}, "0.0.0.0"),
        ("127.77.0.11", {HOST_IP: "127.0.0.1"}, "127.0.0.1"),
        ("127.77.0.11", {HOST_IP: "192.0.2.7"}, "192.0.2.7"),
        ("192.0.2.1", {}, "192.0.2.1"),
        ("192.0.2.1", {HOST_IP: "0.0.0.0"}, "192.0.2.1"),
    ],
)
def test_a_published_port_is_shown_where_it_listens(node, annotations, host):
    spec = {"type": "LoadBalancer", "loadBalancerClass": HOST_PORTS_CLASS, "selector": {"app": "web"}}
    service = core.Service(metadata={"name": "web", "annotations": annotations}, spec=spec)
    service.spec.ports.add(port=8000)
    service.status.loadBalancer.ingress.add(ip=node)
    assert addresses_for({"app": "web"}, [service], [], no_urls).built_in[0].endswith(f"://{host}:8000")


@pytest.mark.parametrize(
    ("host_network", "labels", "is_open"),
    [(True, {}, True), (True, {HOST_NETWORK_LABEL: "private"}, False), (False, {}, False)],
)
def test_a_local_pod_on_the_machines_network_is_open(host_network, labels, is_open):
    node = core.Node(metadata={"name": "n1", "labels": labels})
    node.status.addresses.add(type="InternalIP", address="127.77.0.11")
    pod = core.Pod(metadata={"name": "web"}, spec={"nodeName": "n1", "hostNetwork": host_network})
    pod.spec.containers.add().ports.add(containerPort=8000, hostPort=8000)
    [opening] = host_port_openings(ObjectName.of(pod), [pod], Nodes([node], None))
    assert (opening.reach != opening.MACHINE) == is_open
