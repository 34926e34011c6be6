"""The list of openings, and the statuses that follow exposure, on a leader with a Pi and a public VM."""

import asyncio
import contextlib

import pytest

from orchestra.base.errors import Forbidden
from orchestra.cli.verbs.exposure import footnotes, openings_table
from orchestra.features.diagnosis.control.checks import exposure
from orchestra.features.diagnosis.control.exposure.hosts import sign_in_of
from orchestra.features.diagnosis.control.exposure.listing import list_exposure
from orchestra.features.diagnosis.control.exposure.reach import NAMES_MAX, Nodes, Reach
from orchestra.features.diagnosis.control.sources import MastersInfo
from orchestra.features.ingress.control.route_table import HostPart, rank_rule
from orchestra.objects.exposure.nodes import PUBLIC_ADDRESS_LABEL
from orchestra.objects.exposure.policy import DEFAULT_SCOPE, INHERITED_SITES, INHERITED_UNTIL, Policy
from orchestra.objects.exposure.verdicts import EXPOSURE, Default, Exposure
from orchestra.objects.kinds import INGRESS, NODE, SERVICE, SERVICE_CIDR
from orchestra.objects.network.published_ports import HOST_PORTS_CLASS, ports_id
from orchestra.objects.network.sites import SITE_LABEL
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core, discovery
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.pb import routes_v1_pb2 as routes
from orchestra.security.access.calls import CALLER, Caller, MasterCaller
from tests.unit.features.diagnosis.checking import run_checks, sources_of
from tests.unit.features.ingress.control.leader import Agent, ingress, leading
from tests.waiting import until

PI, VM = "192.168.1.11", "203.0.113.5"
MASTERS = MastersInfo("m1", lambda: [api.ClusterMember(name="m1", api_address=f"{VM}:7070")])


class Home:
    def __init__(self, leader):
        self.leader, self.objects = leader, leader.objects
        self.sources = sources_of(leader)

    async def join(self, name, address, public_address="none", **more):
        agent = Agent(name, address, **more)
        agent.register.labels[SITE_LABEL] = "home" if name == "pi" else "cloud"
        if public_address:
            agent.register.labels[PUBLIC_ADDRESS_LABEL] = public_address
        self.leader.agents.append(agent)
        agent.connect(self.leader.hub)
        await until(lambda: agent.is_synced)
        await asyncio.sleep(2)

    async def annotate(self, kind, name, key, value):
        def change(live):
            live.metadata.annotations[key] = value

        await self.objects.mutate(kind, "default" if kind.namespaced else "", name, change)
        await asyncio.sleep(2)

    async def listing(self):
        return await list_exposure(self.sources, MASTERS)

    async def problems(self):
        checks = exposure.inherited, exposure.misplaced_pods, exposure.shared_keys, exposure.old_projects
        return await run_checks(self.sources, *checks, masters=MASTERS)

    async def reaches(self):
        openings = (await self.listing()).openings
        return {
            it.host or it.object: (pb.Opening.Reach.Name(it.reach), list(it.public_at)) for it in openings
        }


@contextlib.asynccontextmanager
async def home(**policy):
    async with leading() as leader:
        CALLER.set(MasterCaller())
        made = Home(leader)
        for key, value in {DEFAULT_SCOPE: "sites:home", **policy}.items():
            await made.annotate(SERVICE_CIDR, "kubernetes", key, value)
        await made.join("pi", PI)
        yield made


def service(name, **spec):
    return core.Service(
        metadata={"name": name, "namespace": "default"}, spec={"ports": [{"port": 80}], **spec}
    )


async def test_a_vm_that_joins_serves_only_what_is_created_later_or_chosen():
    async with home() as cluster:
        leader = cluster.leader
        await leader.create(ingress("old", "old.org/ web"), service("old", type="NodePort"))
        await cluster.join("vm", VM, "own")
        await leader.create(ingress("new", "new.org/ web"), ingress("lan", "nas.home.arpa/ web"))
        await leader.create(service("new", type="NodePort"))
        assert await cluster.reaches() == {
            "old.org": ("FORWARDED", ["pi"]),
            "new.org": ("INTERNET", ["pi", "vm"]),
            "nas.home.arpa": ("PRIVATE", []),
            "service/old": ("FORWARDED", ["pi"]),
            "service/new": ("INTERNET", ["pi", "vm"]),
            "API": ("INTERNET", ["m1"]),
            "proxy": ("INTERNET", ["pi", "vm"]),
            "health checks": ("FORWARDED", ["pi"]),
            "pods": ("CLUSTER", []),
            "cluster IPs": ("CLUSTER", []),
        }
        assert [await leader.addresses(name) for name in ("old", "lan", "new")] == [[PI], [PI], [VM]]

        await cluster.annotate(INGRESS, "old", EXPOSURE, "public")
        await cluster.annotate(INGRESS, "new", EXPOSURE, "private")
        reaches = await cluster.reaches()
        assert (reaches["old.org"][0], reaches["new.org"][0]) == ("INTERNET", "PRIVATE")
        assert [await leader.addresses(name) for name in ("old", "new")] == [[VM], [PI]]
        assert await cluster.problems() == []


async def test_a_published_port_is_public_and_listed_at_the_vm_only_while_its_pod_is_there():
    async with home() as cluster:
        await cluster.join("vm", VM, "own")
        made = await cluster.objects.create(
            service(
                "web",
                type="LoadBalancer",
                loadBalancerClass=HOST_PORTS_CLASS,
                allocateLoadBalancerNodePorts=False,
            )
        )
        reports = cluster.leader.runner.control_plane.controllers.published_ports
        for node in ("pi", "vm"):
            reports.record_report(node, wire.PublishedPortsReport(served=[ports_id(made)]))

        async def state():
            await asyncio.sleep(2)
            status = (await cluster.objects.get(SERVICE, "default", "web")).status
            return (await cluster.reaches())["service/web"], [each.ip for each in status.loadBalancer.ingress]

        assert await state() == (("PRIVATE", []), [PI])
        labels = {"kubernetes.io/service-name": "web"}
        await cluster.objects.create(
            discovery.EndpointSlice(
                metadata={"name": "web", "namespace": "default", "labels": labels},
                addressType="IPv4",
                endpoints=[{"addresses": ["10.42.1.5"], "nodeName": "vm"}],
            )
        )
        assert await state() == (("INTERNET", ["vm"]), [VM, PI])


async def test_the_overview_names_what_is_open_only_since_an_upgrade():
    async with home() as cluster:
        await cluster.leader.create(ingress("lan", "nas.home.arpa/ web"))
        await cluster.join("vm", VM, "own")
        joined = (await cluster.objects.get(NODE, "", "vm")).metadata.creationTimestamp.seconds
        await cluster.annotate(SERVICE_CIDR, "kubernetes", INHERITED_SITES, "cloud,home")
        await cluster.annotate(SERVICE_CIDR, "kubernetes", INHERITED_UNTIL, str(joined - 1))
        assert (await cluster.reaches())["nas.home.arpa"] == ("FORWARDED", ["pi"])
        await cluster.annotate(SERVICE_CIDR, "kubernetes", INHERITED_UNTIL, str(joined))
        (problem,) = await cluster.problems()
        assert problem.cause.endswith(
            "before the upgrade: nas.home.arpa, port 10256 (health checks), pods, cluster IPs"
        )
        assert "`orchestra exposure close-inherited`" in problem.remedy
        listing = await cluster.listing()
        assert "the internet, at vm (inherited)" in openings_table(
            listing.openings, is_wide=False, headers=True
        )
        assert await cluster.leader.addresses("lan") == [VM]

        await cluster.annotate(SERVICE_CIDR, "kubernetes", INHERITED_SITES, "")
        assert await cluster.problems() == []
        assert await cluster.leader.addresses("lan") == [PI]


async def test_the_listing_says_that_a_nat_may_pass_a_port_on():
    async with home() as cluster:
        await cluster.leader.create(ingress("blog", "blog.example.org/ web"))
        assert (await cluster.reaches())["blog.example.org"][0] == "FORWARDED"
        assert any("a cloud's NAT passes that port" in each for each in footnotes(await cluster.listing()))


class Tenant(Caller):
    """A caller who may list only these resources, in any namespace."""

    def __init__(self, *resources):
        self._resources = resources

    async def may(self, attributes):
        return attributes.resource in self._resources

    async def require(self, attributes):
        if not await self.may(attributes):
            raise Forbidden(attributes.resource)


async def test_a_caller_sees_only_the_objects_that_it_may_list():
    async with home() as cluster:
        await cluster.leader.create(ingress("web", "a.org/ web"), service("web", type="NodePort"))
        CALLER.set(Tenant(NODE.plural, SERVICE.plural))
        listing = await cluster.listing()
        assert [each.object for each in listing.openings if each.namespace] == ["service/web"]
        assert listing.hidden == ["ingresses"]
        CALLER.set(Tenant(SERVICE.plural))
        with pytest.raises(Forbidden):
            await cluster.listing()


def test_a_long_list_of_nodes_is_cut_short_and_keeps_the_public_one():
    def node(name, public_address):
        return core.Node(metadata={"name": name, "labels": {PUBLIC_ADDRESS_LABEL: public_address}})

    nodes = Nodes([*(node(f"n{index}", "none") for index in range(99)), node("vm", "own")], Policy("public"))
    opening = Reach(nodes).add(nodes.all, Exposure(), Default.IN_SCOPE).fill(pb.Opening())
    assert (len(opening.public_at), opening.more_nodes) == (NAMES_MAX, 100 - NAMES_MAX)
    assert "vm" in opening.public_at
    assert opening.reach_text == "the internet, at vm"


DENY = [{"allow": False, "ranges": ["0.0.0.0/0"]}]


@pytest.mark.parametrize(
    ("accesses", "expected"),
    [
        ([None], ""),
        ([{"basic": {}}, {"basic": {}}], "a password"),
        ([{"sign_in": {}}, None], "the sign-in provider, for some requests only"),
        ([{"sources": DENY, "external": {}}], "a listed address and an authentication service"),
        ([{"sources": DENY, "basic": {}, "satisfy_any": True}], "a listed address or a password"),
    ],
)
def test_the_sign_in_of_a_host_covers_all_its_rules(accesses, expected):
    rules = [routes.Rule(backends=[{"service": "web"}], access=each) for each in accesses]
    redirect = routes.Rule(redirect={"status": 308})
    assert sign_in_of([HostPart([rank_rule(each) for each in (*rules, redirect)])]) == expected


async def test_a_service_whose_endpoint_is_a_proxy_is_listed_as_private():
    async with home() as cluster:
        await cluster.join("vm", VM, "own")
        for name, address in (("to-proxy", PI), ("to-nas", "192.168.1.50")):
            metadata = {"name": name, "namespace": "default", "labels": {"kubernetes.io/service-name": name}}
            endpoints = discovery.EndpointSlice(
                metadata=metadata,
                addressType="IPv4",
                ports=[{"port": 80}],
                endpoints=[{"addresses": [address]}],
            )
            await cluster.leader.create(service(name, type="NodePort"), endpoints)
        reaches = await cluster.reaches()
        assert (reaches["service/to-proxy"][0], reaches["service/to-nas"][0]) == ("PRIVATE", "INTERNET")
