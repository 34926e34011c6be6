"""What a node makes of converted Compose projects: who resolves which name, and who may connect to whom."""

from ipaddress import ip_address

import pytest
from dns.rcode import Rcode
from dns.rdatatype import RdataType

from orchestra.features.compose.networks.names import names_in
from orchestra.features.compose.networks.pods import RUN_LABEL, compose_pod_of
from orchestra.objects.network.dns_aliases import COMPOSE_NAMES
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.features.compose.directory import ComposeDirectory
from orchestra_agent.features.compose.names import ComposeNames
from orchestra_agent.features.compose.separator import separation_of
from orchestra_agent.network.dns.messages import DnsAnswer, DnsQuestion, parse_name
from orchestra_agent.network.dns.zone import Zone
from orchestra_agent.network.services.catalog import LocalComposePod, ServiceCatalog
from orchestra_agent.pod_model.spec.etc_files import ClusterDns, resolv_conf, searched_namespaces
from tests.unit.features.compose.conversion.converting import run, service

SHOP = """
services:
  web: {image: a, networks: [default, proxy]}
  db: {image: a, networks: {default: {aliases: [example.org]}}}
  vault: {image: a, networks: [back]}
  side: {image: a, network_mode: "service:db"}
  host: {image: a, network_mode: host}
  old: {image: a, network_mode: bridge, links: ["older:base"]}
  older: {image: a, network_mode: bridge}
networks: {back: {}, proxy: {name: proxy}}
"""
BLOG = """
services:
  web: {image: a, networks: [default, proxy]}
  db: {image: a, networks: [proxy]}
  cache: {image: a}
networks: {proxy: {external: true}}
"""


class Node:
    """Runs all pods. Each is known as NAMESPACE/NAME."""

    def __init__(self):
        self.catalog = ServiceCatalog()
        self.pods = self.catalog.compose_pods
        self.directory = ComposeDirectory(self.catalog)
        self.zone = Zone(self.catalog, wire.ClusterNetwork(), "10.0.0.1")
        self.addresses = {}

    def deploy(self, text, *, is_old=False, is_listed=True, **how):
        result = run(text, **how)
        for each in result.stored:
            if isinstance(each, core.Service):
                if is_old:
                    each.metadata.annotations.pop(COMPOSE_NAMES, None)
                if is_listed or each.spec.type != "ExternalName":
                    self.catalog.set_service(each)
                    self.zone.service_changed((each.metadata.namespace, each.metadata.name))
        for name, converted in result.conversion.services.items():
            if name == converted.workload:
                self.start(result, name, name)
        return result

    def start(self, result, service_name, name, change=lambda pod: None):
        template = result.template(service_name)
        pod = core.Pod(metadata=template.metadata, spec=template.spec)
        pod.metadata.namespace = result.conversion.namespace
        pod.metadata.name = f"pod-{name}"
        pod.metadata.uid = key = f"{pod.metadata.namespace}/{name}"
        pod.metadata.creationTimestamp.seconds = len(self.addresses)
        pod.status.podIP = self.addresses.setdefault(key, f"10.0.0.{len(self.addresses) + 2}")
        change(pod)
        summary = compose_pod_of(pod)
        self.pods.handle(wire.Orders(orders=[{"object": {"compose_pod": summary}}]))
        if summary.addresses and not summary.shares_node_address:
            namespaces = searched_namespaces(pod, "cluster.local")
            self.pods.add_local(LocalComposePod(summary, namespaces, pod.spec.containers[0].name))

    def ask(self, client, name, type_=RdataType.A):
        """Returns the pods in the answer, or the name that is looked up in the usual way."""
        names = ComposeNames(self.directory, self.pods.local[self.addresses[client]])
        found = names.look_up(DnsQuestion(parse_name(name), type_), self.zone, 10)
        if not isinstance(found, DnsAnswer):
            return b".".join(found).decode()
        if found.code == Rcode.NXDOMAIN:
            return "NXDOMAIN"
        answered = {str(ip_address(each.data.data)) for each in found.records}
        return {key for key, address in self.addresses.items() if address in answered}

    def reached_by(self, client):
        content = separation_of(self.directory).content()
        packed = {key: ip_address(address).packed for key, address in self.addresses.items()}
        return {
            key
            for key, each in packed.items()
            if each not in content["members4"] or packed[client] + each in content["pairs4"]
        } - {client}


@pytest.fixture
def node():
    return Node()


@pytest.mark.parametrize(
    ("client", "name", "expected"),
    [
        ("shop/db", "web", {"shop/web"}),
        ("shop/db", "web.shop.svc.cluster.local", {"shop/web"}),
        ("shop/db", "pod-web", {"shop/web"}),
        ("shop/web", "example.org", {"shop/db"}),
        # Docker would choose by the networks' names, and so take the other project's database.
        ("shop/web", "db", {"shop/db"}),
        ("shop/web", "db.proxy", {"blog/db"}),
        ("shop/web", "blog-web-1", {"blog/web"}),
        ("blog/db", "web", {"blog/web", "shop/web"}),
        ("shop/old", "base", {"shop/older"}),
        ("shop/old", "older", "older"),
        ("shop/older", "old", "old"),
        ("shop/vault", "example.org", "example.org"),
        ("shop/web", "cache", "cache"),
        ("shop/web", "cache.blog", "cache.blog"),
        ("shop/web", "side", "side"),
        ("shop/web", "host", "host"),
        ("shop/web", "vault.shop.svc.cluster.local", "NXDOMAIN"),
        ("shop/web", "cache.blog.svc.cluster.local", "cache.blog.svc.cluster.local"),
        ("shop/web", "redis", "redis.shop.svc.cluster.local"),
        ("blog/web", "redis.shop", "redis.shop.svc.cluster.local"),
        ("blog/web", "redis.shop.svc", "redis.shop.svc.cluster.local"),
        ("blog/web", "", ""),
    ],
)
def test_the_scope_of_names(node, client, name, expected):
    node.deploy(SHOP)
    node.deploy(BLOG, project="blog")
    node.catalog.set_service(core.Service(metadata={"namespace": "shop", "name": "redis"}))
    assert node.ask(client, name) == expected


def test_an_alias_hides_only_the_addresses_of_an_outside_name(node):
    node.deploy(SHOP)
    assert node.ask("shop/web", "example.org", RdataType.AAAA) == set()
    assert node.ask("shop/web", "example.org", RdataType.TXT) == "example.org"


def test_replicas_keep_their_numbers_while_others_have_exited(node):
    shop = node.deploy(SHOP)
    node.start(shop, "db", "db2", lambda pod: setattr(pod.status, "phase", "Succeeded"))
    node.start(shop, "db", "db3")

    def make_one_off(pod):
        del pod.metadata.labels[SERVICE_LABEL]
        pod.metadata.labels[RUN_LABEL] = "1"

    node.start(shop, "db", "run", make_one_off)
    assert node.ask("shop/web", "db") == {"shop/db", "shop/db3"}
    found = [node.ask("shop/web", name) for name in ("shop-db-1", "shop-db-2", "shop-db-3", "pod-run")]
    assert found == [{"shop/db"}, "shop-db-2", {"shop/db3"}, {"shop/run"}]
    assert "shop/vault" not in node.reached_by("shop/run")


def test_a_user_who_cannot_write_to_a_networks_directory_plants_no_name(node):
    node.deploy(SHOP)
    node.deploy(BLOG, project="blog", is_listed=False)
    assert node.ask("shop/web", "blog-web-1") == "blog-web-1"


def test_a_project_joins_the_default_network_of_another(node):
    node.deploy(SHOP)
    node.deploy(
        service("networks: [shop_default]", "networks: {shop_default: {external: true}}"), project="guest"
    )
    assert (node.ask("guest/app", "db"), node.ask("shop/db", "app")) == ({"shop/db"}, {"guest/app"})
    assert node.reached_by("guest/app") == {"shop/web", "shop/db", "shop/host"}


def test_only_pods_with_a_common_network_connect(node):
    node.deploy(SHOP)
    node.deploy(BLOG, project="blog")
    node.deploy(BLOG, project="blog", namespace="copy")
    assert node.reached_by("shop/db") == {"shop/web", "shop/host"}
    assert node.reached_by("shop/old") == {"shop/older", "shop/host"}
    assert node.reached_by("blog/cache") == {"blog/web", "shop/host"}
    assert node.reached_by("blog/db") == {"blog/web", "copy/web", "copy/db", "shop/web", "shop/host"}


def test_a_single_network_needs_no_table(node):
    node.deploy(service("", "  db: {image: a}"))
    assert not separation_of(node.directory).forbids_anything()


def test_a_project_of_an_earlier_release_keeps_its_connections_and_then_its_names(node):
    old = node.deploy(SHOP, is_old=True)
    node.deploy(BLOG, project="blog")
    assert "blog/cache" in node.reached_by("shop/vault")
    assert "shop/vault" in node.reached_by("blog/cache")
    assert node.ask("blog/db", "shop-web-1") == {"shop/web"}
    node.deploy(SHOP, after=node.deploy(SHOP, after=old))
    assert node.reached_by("shop/vault") == {"shop/host"}
    assert node.ask("shop/web", "side") == "side.shop.svc.cluster.local"
    assert node.ask("shop/web", "host") == "host.shop.svc.cluster.local"


def test_a_new_session_forgets_the_pods_that_its_snapshot_omits(node):
    node.deploy(BLOG, project="blog")
    node.pods.remove_local(node.addresses["blog/cache"])
    for is_resumed, expected in ((True, {"blog/cache"}), (False, "cache.blog.svc.cluster.local")):
        node.pods.start_list()
        node.pods.handle(wire.Orders(synced=True, resumed=is_resumed))
        assert node.ask("blog/web", "cache") == expected


@pytest.mark.parametrize(
    "text", ["", "[]", "null", '{"aliases": 1}', '{"links": [1]}', '{"names": 1}', "[" * 9999]
)
def test_a_damaged_annotation_leaves_a_service_its_name(text):
    damaged = core.Service(metadata={"name": "db", "annotations": {COMPOSE_NAMES: text}})
    assert names_in(damaged).names == ["db"]


@pytest.mark.parametrize(("keys", "outside"), [("", "home.test"), ("dns_search: corp.test", "corp.test")])
def test_a_dotted_name_is_tried_before_the_search_list(keys, outside):
    template = run(service(keys)).template("app")
    pod = core.Pod(metadata=template.metadata, spec=template.spec)
    pod.metadata.namespace = "shop"
    text = resolv_conf(pod, "search home.test\noptions edns0\n", ClusterDns("10.0.0.1", "cluster.local"))
    assert text == f"nameserver 10.0.0.1\nsearch shop.svc.cluster.local {outside}\noptions edns0\n"
