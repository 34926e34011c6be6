"""Services with published ports on a small cluster: their validation, their admission and their status."""

import pytest

from orchestra.base.errors import Forbidden, Invalid
from orchestra.features.published_ports.control.plan import ADDRESSES_MAX, NodeObserved, Outcome, plan
from orchestra.objects.kinds import NAMESPACE, NODE, SERVICE
from orchestra.objects.network.dns_aliases import DNS_ALIASES
from orchestra.objects.network.published_ports import HOST_IP, HOST_PORTS_CLASS, ports_condition, ports_id
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core


def service(port=80, protocol="TCP", annotations=None, **spec):
    spec = {"type": "LoadBalancer", "loadBalancerClass": HOST_PORTS_CLASS, **spec}
    metadata = {"name": "web", "namespace": "default", "annotations": annotations}
    return core.Service(metadata=metadata, spec={"ports": [{"port": port, "protocol": protocol}], **spec})


async def has_reason(world, reason):
    return await world.until(
        SERVICE,
        "default",
        "web",
        lambda found: any(each.reason == reason for each in found.status.conditions),
    )


async def test_the_status_follows_the_reports_of_the_ready_nodes(world):
    for number in (1, 2, 3):

        def add_address(node, number=number):
            node.status.addresses.add(type="InternalIP", address=f"192.0.2.{number}")

        await world.objects.mutate(NODE, "", f"n{number}", add_address, subresource="status")
    first_id = ports_id(await world.objects.create(service()))
    report = world.group.published_ports.record_report
    for node in ("n1", "n2"):
        report(node, agent.PublishedPortsReport(served=[first_id]))
    assert "Node n3 has not reported" in ports_condition(await has_reason(world, "NodePending")).message

    report("n3", agent.PublishedPortsReport(problems={first_id: "port 80/TCP: nginx listens on it"}))
    found = await has_reason(world, "PortUnavailable")
    assert ports_condition(found).message == "Node n3 cannot serve port 80/TCP: nginx listens on it."
    assert [each.ip for each in found.status.loadBalancer.ingress] == ["192.0.2.1", "192.0.2.2"]
    world.kill_node("n3")
    await has_reason(world, "Published")

    # The reports about the earlier port do not count for the new one.
    await world.objects.update(service(81))
    await has_reason(world, "NodePending")
    plain = await world.objects.update(service(type="ClusterIP", loadBalancerClass=None))
    assert not plain.status.conditions


def test_the_list_of_addresses_is_bounded():
    nodes = [
        NodeObserved(f"n{index}", f"10.0.{index // 250}.{index % 250}", Outcome()) for index in range(5000)
    ]
    assert len(plan(service(), nodes, 0).loadBalancer.ingress) == ADDRESSES_MAX


@pytest.mark.parametrize(
    ("invalid", "message"),
    [
        (service(protocol="SCTP"), "only TCP and UDP"),
        (service(loadBalancerSourceRanges=["10.0.0.0/8"]), "cannot enforce it"),
        (service(annotations={HOST_IP: "localhost"}), "must be an IP address"),
        (service(annotations={HOST_IP: "fe80::1%eth0"}), "link-local"),
        (service(annotations={DNS_ALIASES: "db,two words"}), "an alias must consist of"),
        (service(annotations={DNS_ALIASES: ",".join(f"a{each}" for each in range(65))}), "at most 64"),
    ],
    ids=range(6),
)
async def test_invalid_settings_are_refused(world, invalid, message):
    with pytest.raises(Invalid, match=message):
        await world.objects.create(invalid)


async def test_pod_security_forbids_new_published_ports(world):
    await world.objects.create(service(loadBalancerClass=None))
    # A Service that waits for an address may switch to the class.
    await world.objects.update(service())
    enforce = {"pod-security.kubernetes.io/enforce": "baseline"}
    await world.objects.mutate(NAMESPACE, "", "default", lambda live: live.metadata.labels.update(enforce))
    await world.objects.update(service(annotations={"note": "the same ports"}))
    with pytest.raises(Forbidden, match='PodSecurity "baseline:latest"'):
        await world.objects.update(service(22))
    await world.objects.delete(SERVICE, "default", "web")
    with pytest.raises(Forbidden, match="takes ports of the nodes"):
        await world.objects.create(service())
