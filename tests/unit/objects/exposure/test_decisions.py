"""Which node serves which port or host name to strangers, and what a write says about that."""

import random

import pytest

from orchestra.migrations.store.m007_exposure_policy import inherited_policy
from orchestra.objects.exposure import defaults, notices
from orchestra.objects.exposure.nodes import NodePlace, PublicAddress
from orchestra.objects.exposure.policy import policy_of
from orchestra.objects.exposure.scopes import SCOPE_ANNOTATION
from orchestra.objects.exposure.verdicts import EXPOSURE, Default, Exposure, ObjectExposure, Verdict, decide
from orchestra.objects.network.gateways import MANAGED_BY, MANAGER
from orchestra.objects.network.published_ports import HOST_IP
from orchestra.pb import core
from tests.unit.objects.exposure.places import (
    CLOUD,
    FORWARDED,
    HOME,
    LONE_VM,
    NEW,
    PI,
    UPGRADED,
    VM,
    load_balancer,
    published,
)
from tests.unit.store.samples import service, service_with

NODE_PORT = service("web", "NodePort", 30080)
PUBLISHED = published()
OF_GATEWAY = published()
OF_GATEWAY.metadata.labels[MANAGED_BY] = MANAGER
AT_HOME = load_balancer("192.168.1.240")
AT_HOSTER = load_balancer("203.0.113.80")
# For each kind of port or name, its default on a node.
KINDS = {
    "public name": lambda node: defaults.of_host("*.example.org"),
    "any name": lambda node: defaults.of_host(""),
    "private name": lambda node: defaults.of_host("nas.home.arpa"),
    "single label": lambda node: defaults.of_host("nas"),
    "node port": lambda node: defaults.of_node_port(NODE_PORT, node),
    "node port of a private address": lambda node: defaults.of_node_port(AT_HOME, node),
    "node port of a public address": lambda node: defaults.of_node_port(AT_HOSTER, node),
    "private address": lambda node: defaults.of_address("192.168.1.240", node),
    "IPv6 address": lambda node: defaults.of_address("2001:db8::80", node),
    "port at its pod": lambda node: defaults.of_published_port(PUBLISHED, has_local_pod=True),
    "port elsewhere": lambda node: defaults.of_published_port(PUBLISHED, has_local_pod=False),
    "port of a Gateway": lambda node: defaults.of_published_port(OF_GATEWAY, has_local_pod=False),
    "agent": defaults.of_agent_port,
}
MEANT_FOR_ANYBODY = {
    "public name",
    "any name",
    "node port",
    "node port of a public address",
    "IPv6 address",
    "port at its pod",
    "port of a Gateway",
}


def public_kinds(scope, node, policy=NEW):
    verdicts = {name: decide(Exposure(scope=scope), kind(node), node, policy) for name, kind in KINDS.items()}
    return {name for name, verdict in verdicts.items() if verdict is not Verdict.PRIVATE}


@pytest.mark.parametrize(
    ("scope", "node", "expected"),
    [
        ("lone", LONE_VM, set(KINDS) - {"agent", "private name", "single label"}),
        ("lone", VM, MEANT_FOR_ANYBODY),
        ("public", VM, MEANT_FOR_ANYBODY),
        # The other nodes have left.
        ("public", LONE_VM, MEANT_FOR_ANYBODY),
        ("-", FORWARDED, MEANT_FOR_ANYBODY | {"private address"}),
        ("-", VM, set()),
        ("-", CLOUD, set()),
        (HOME, VM._replace(sites=PI.sites), set()),
        ("nonsense", FORWARDED, set()),
    ],
)
def test_what_a_public_node_serves(scope, node, expected):
    assert public_kinds(scope, node) == expected


def test_a_public_ipv4_address_is_public_in_any_scope():
    assert decide(Exposure(), defaults.of_address("203.0.113.80", VM), VM, NEW) is Verdict.PUBLIC


@pytest.mark.parametrize("policy", [None, NEW, UPGRADED])
@pytest.mark.parametrize("default", Default)
def test_the_owners_choice_comes_first(default, policy):
    verdicts = [decide(Exposure(choice), default, VM, policy) for choice in ("public", "private", "Public")]
    assert verdicts == [Verdict.PUBLIC, Verdict.PRIVATE, Verdict.PRIVATE]


def test_only_old_objects_at_old_sites_inherit():
    assert decide(Exposure(), Default.LONE, VM, None) is Verdict.INHERITED
    assert decide(Exposure(), Default.LONE, VM, UPGRADED) is Verdict.INHERITED
    assert decide(Exposure(), Default.IN_SCOPE, VM, UPGRADED) is Verdict.PUBLIC
    assert decide(Exposure(scope="public"), Default.LONE, VM, UPGRADED) is Verdict.PRIVATE
    assert decide(Exposure(), Default.LONE, CLOUD, UPGRADED) is Verdict.PRIVATE


@pytest.mark.parametrize(
    ("route", "gateway", "expected"),
    [("", "public", "public"), ("private", "public", "private"), ("public", "private", "private")],
)
def test_a_route_cannot_open_a_private_gateway(route, gateway, expected):
    exposure = ObjectExposure({EXPOSURE: route, SCOPE_ANNOTATION: "lone b.org=public"}, gateway)
    assert (exposure.of("a.org"), exposure.of("b.org")) == ((expected, "lone"), (expected, "public"))


@pytest.mark.parametrize("seed", range(40))
def test_a_joining_node_never_widens_what_existed(seed):
    """An old node serves no more than before, and a new public one only what was public already."""
    chance = random.Random(seed)
    nodes = [chance.choice((PI, PI, PI, FORWARDED, VM, CLOUD))]
    policy = policy_of(inherited_policy(nodes if chance.random() < 0.3 else (), youngest_seconds=1))
    # Each scope, with whether the cluster had a public node when it was recorded. The first is that of the
    # objects from before the policy.
    scopes = {"-": policy.default_scope in ("lone", "public")}
    for number in range(6):
        scopes[policy.scope_to_record(nodes)] = any(node.is_public for node in nodes)
        address = chance.choice((PublicAddress.NONE, *PublicAddress))
        joining = NodePlace(frozenset([f"site{number}"]), address)
        if address in (PublicAddress.NONE, PublicAddress.OWN) and chance.random() < 0.5:
            # A VM can be at the old site too. One behind NAT then counts as OWN.
            joining = joining._replace(sites=PI.sites)
        if joining.is_public:
            joining = joining._replace(joined_seconds=2 + number)
        for scope, was_public in scopes.items():
            for node in nodes:
                before = public_kinds(scope, node._replace(is_alone=len(nodes) == 1), policy)
                assert public_kinds(scope, node, policy) <= before
            if joining.is_public:
                allowed = MEANT_FOR_ANYBODY | {"private address"} if was_public else set()
                assert public_kinds(scope, joining, policy) <= allowed
        nodes.append(joining)


def test_an_old_public_node_inherits_even_if_it_gets_another_site():
    policy = policy_of(inherited_policy([VM._replace(sites=PI.sites)], youngest_seconds=100))
    assert policy.is_inherited_at(VM._replace(joined_seconds=100))
    assert not policy.is_inherited_at(VM._replace(joined_seconds=101))


def test_the_keys_of_objects():
    services = service("a"), service_with(externalIPs=["203.0.113.80"]), NODE_PORT, AT_HOME, PUBLISHED
    keys = [defaults.keys_of_service(each) for each in services]
    assert keys == [set(), {"externalIPs"}, {"NodePort"}, {"LoadBalancer"}, {"published"}]
    assert defaults.keys_of_hosts([]) == {"*"}
    assert defaults.keys_of_hosts(["a.org", ""]) == {"a.org", "*"}


REACH = "is public: anyone on the internet can reach "
MIXED = notices.Audience({"vm": VM, "cloud": CLOUD}, NEW, "public")
ALONE = notices.Audience({"vm": LONE_VM}, NEW, "lone")


def test_notices_name_only_what_is_public():
    assert notices.about_hosts(["a.org"], notices.Audience({}, NEW, "-")) == ""
    assert notices.about_hosts(["a.lan"], MIXED) == ""
    assert notices.about_hosts(["a.lan"], ALONE) == ""
    assert notices.about_hosts(["a.lan", "b.org", "*"], MIXED) == (
        REACH + "its rules without a host name and b.org at the node vm and cloud"
    )
    assert "a.org, b.org, c.org and 2 more" in notices.about_hosts([f"{each}.org" for each in "abcde"], ALONE)


def test_notices_about_ports():
    assert notices.about_service(NODE_PORT, ALONE) == REACH + "its node port at the node vm"
    assert notices.about_service(load_balancer(), MIXED) == ""
    assert notices.about_service(PUBLISHED, ALONE) == REACH + "the port 80 at the node vm"
    assert notices.about_service(PUBLISHED, MIXED).startswith(
        "is public whenever its pod runs on the node vm or cloud: "
    )
    on_loopback = published()
    on_loopback.metadata.annotations[HOST_IP] = "127.0.0.1"
    assert notices.about_service(on_loopback, ALONE) == ""

    ports = [{"containerPort": 1}, {"containerPort": 2, "hostPort": 82}, {"hostPort": 83, "hostIP": "::1"}]
    spec = core.PodSpec(containers=[{"ports": ports}])
    assert notices.about_host_ports(spec, ALONE) == REACH + "the port 82 at the node vm"
    spec.hostNetwork = True
    assert notices.about_host_ports(spec, ALONE) == REACH + "the port 1 and 82 at the node vm"
