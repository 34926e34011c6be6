"""The names, ports, host names and network policies of a converted Compose project."""

from typing import Any

import pytest

from orchestra.objects.exposure.verdicts import EXPOSURE
from orchestra.objects.network import dns_aliases, published_ports
from orchestra.objects.pods.isolation import OPTIONS_REVISION_LABEL, RUNTIME_LABEL
from orchestra.objects.pods.labels import labels_of
from orchestra.objects.selectors import selector_from
from orchestra.pb import core
from tests.unit.features.compose.conversion.converting import Converted, node, run, service
from tests.unit.objects.traffic import making


def test_names_that_kubernetes_forbids_resolve_as_aliases() -> None:
    names = ["my_db", "my-db", "My.DB", "2fa", "_", "x" * 60, "x" * 61, "my-db-ports"]
    result = run(
        "services:\n" + "".join(f"  {name}: {{image: a, ports: ['80']}}\n" for name in names),
        project="1_shop",
    )
    services = result.all("Service")
    assert len(services) == 2 * len(names)
    assert result.conversion.namespace == "x-1-shop"
    for name in names:
        label = result.conversion.services[name].label
        [headless] = [
            each for each in services.values() if each.spec.clusterIP and label in each.spec.selector.values()
        ]
        assert name.lower() in (headless.metadata.name, *dns_aliases.aliases_of(headless))
    assert result.conversion.services["my-db"].container == "my-db"


def test_a_service_has_all_its_names_of_docker() -> None:
    result = run("""
        services:
          db: {image: a, hostname: Main_DB, networks: {default: {aliases: [db.internal]}}}
          web: {image: a, container_name: site, links: ["db:sql"]}
    """)
    services = result.all("Service")
    assert dns_aliases.aliases_of(services["db"]) == ["shop-db-1", "main_db", "main-db", "db.internal", "sql"]
    assert dns_aliases.aliases_of(services["web"]) == ["site"]
    assert not result.all("NetworkPolicy")


def _published(result: Converted) -> set[tuple[str, str, int, int]]:
    return {
        (published_ports.host_ip_of(each), port.protocol, port.port, port.targetPort.intVal)
        for each in result.all("Service").values()
        for port in each.spec.ports
    }


def test_published_ports() -> None:
    ports = (
        "['53-54:53-54/udp', '127.0.0.1:81:80', '[::1]:81:80', '9000-9005:90', '9000:91', '127.0.0.1::70']"
    )
    result = run(service(f"ports: {ports}"))
    [automatic] = [each for each in _published(result) if each[3] == 70]
    assert _published(result) - {automatic} == {
        ("", "UDP", 53, 53),
        ("", "UDP", 54, 54),
        ("127.0.0.1", "TCP", 81, 80),
        ("::1", "TCP", 81, 80),
        ("", "TCP", 9001, 90),
        ("", "TCP", 9000, 91),
    }
    assert automatic[0] == "127.0.0.1"
    assert f"port 70 is published at {automatic[2]}" in result.notes("info")


def test_a_port_is_published_once() -> None:
    text = "services: {a: {image: a, ports: ['80:80']}, b: {image: b, ports: ['127.0.0.1:80:80']}}"
    assert "80/tcp is already published by a" in run(text, may_fail=True).notes("error")


def test_a_host_name_gives_an_ingress_with_https() -> None:
    result = run(service("expose: [22, 8080], x-orchestra: {host: [App.example.org, 'https://b.org/api']}"))
    ingress = result.manifest("Ingress", "app")
    assert ingress["metadata"]["annotations"] == {"orchestra.dev/certificate": "auto"}
    assert [each["hosts"] for each in ingress["spec"]["tls"]] == [["app.example.org"], ["b.org"]]
    assert [each["http"]["paths"][0]["path"] for each in ingress["spec"]["rules"]] == ["/", "/api"]
    assert result.manifest("Service", "app-http")["spec"]["ports"] == [
        {"name": "http", "port": 80, "targetPort": 8080}
    ]


@pytest.mark.parametrize("choice", ["private", "public"])
def test_the_exposure_applies_to_ports_and_host_names(choice: str) -> None:
    keys = f"ports: ['81:80', '10.0.0.1:82:80'], x-orchestra: {{host: a.org, exposure: {choice}}}"
    result = run(service(keys))
    exposing = [
        result.all("Ingress")["app"],
        *filter(published_ports.publishes_ports, result.all("Service").values()),
    ]
    assert [each.metadata.annotations.get(EXPOSURE) for each in exposing] == [choice] * 3


@pytest.mark.parametrize(
    ("leader", "member", "expected"),
    [
        ("", "", None),
        ("exposure: public", "", "public"),
        ("exposure: public", "exposure: private", "private"),
        ("", "exposure: public", None),
    ],
)
def test_a_member_of_a_pod_can_close_its_ports_but_not_open_them(
    leader: str, member: str, expected: str | None
) -> None:
    other = f"  side: {{image: a, network_mode: 'service:app', x-orchestra: {{{member}}}}}"
    result = run(service(f"ports: ['81:80'], x-orchestra: {{{leader}}}", other))
    assert result.all("Service")["app-ports"].metadata.annotations.get(EXPOSURE) == expected


def test_an_exposure_that_cannot_be_applied_is_reported() -> None:
    mistyped = run(service("x-orchestra: {exposure: lan}"), may_fail=True)
    assert "x-orchestra.exposure: must be public or private" in mistyped.notes("error")
    on_host = run(service("network_mode: host, x-orchestra: {exposure: private}"), may_fail=True)
    assert "x-orchestra.exposure: cannot close ports in the host's network" in on_host.notes("error")


NETWORKS = """
services:
  proxy: {image: a, networks: [front], ports: ["8000-8001:80-81"]}
  app: {image: a, networks: [front, back]}
  db: {image: a, networks: [back], ports: ["5432:5432"]}
  alone: {image: a, network_mode: none}
networks: {front: {name: public}, back: {internal: true}}
"""


def _selects(peers: Any, template: core.PodTemplateSpec) -> bool:
    labels = set(labels_of(core.Pod(metadata=template.metadata)))
    return any(set(peer.podSelector.matchLabels.items()) <= labels for peer in peers)


def _old_node(name: str) -> core.Node:
    made = node(name)
    made.metadata.labels.update({RUNTIME_LABEL: "namespaces", OPTIONS_REVISION_LABEL: "2"})
    return made


def _isolated(result: Converted) -> dict[str, list[str]]:
    return {name: list(each.spec.policyTypes) for name, each in result.all("NetworkPolicy").items()}


def test_policies_only_cut_off_internal_networks() -> None:
    result = run(NETWORKS)
    assert _isolated(result) == {"db": ["Ingress", "Egress"], "alone": ["Ingress", "Egress"]}
    assert "node" not in result.notes("warning")


def test_no_new_policy_opens_a_closed_namespace_and_an_old_one_stays() -> None:
    closed = making.policy("shop/closed", "{podSelector: {}, policyTypes: [Ingress]}")
    assert _isolated(run(NETWORKS, nodes=[], after=[closed])) == _isolated(run(NETWORKS))
    before = run(NETWORKS, nodes=[])
    assert _isolated(run(NETWORKS, after=[closed, *before.stored])) == _isolated(before)
    assert _isolated(run(NETWORKS, after=before)) == _isolated(run(NETWORKS))


@pytest.mark.parametrize("others", [[], [node("n2")]])
def test_a_node_that_cannot_separate_projects_is_named_and_not_avoided(others: list[core.Node]) -> None:
    odd = node("n1", enforces_policies=False)
    result = run(service(""), nodes=[odd, *others])
    assert "no nftables" in result.notes("warning")
    assert not result.all("NetworkPolicy")
    assert not run(service("network_mode: host"), nodes=[odd]).notes("warning")


def test_policies_separate_what_compose_separates_if_the_nodes_are_unknown() -> None:
    result = run(NETWORKS, nodes=[])
    policies = {name: each.spec for name, each in result.all("NetworkPolicy").items()}
    allowed = {
        (source, target)
        for source in policies
        for target, spec in policies.items()
        if source != target
        and any(_selects(getattr(rule, "from"), result.template(source)) for rule in spec.ingress)
    }
    assert allowed == {("proxy", "app"), ("app", "proxy"), ("app", "db"), ("db", "app")}
    assert {name for name, spec in policies.items() if "Egress" in spec.policyTypes} == {"db", "alone"}
    assert result.manifest("NetworkPolicy", "proxy")["spec"]["ingress"][1] == {
        "ports": [{"protocol": "TCP", "port": 80, "endPort": 81}]
    }
    assert "services.db.ports[0]: is not published, as in Docker" in result.notes("warning")


def test_networks_that_no_node_can_separate_are_refused() -> None:
    result = run(NETWORKS, nodes=[node("n1", enforces_policies=False)], may_fail=True)
    assert "cannot be applied: no node filters its pods' traffic" in result.notes("error")


def _admitted(result: Converted, namespace: dict[str, str], labels: dict[str, str]) -> bool:
    """Whether the database's policy admits a pod with these labels, in a namespace with those."""
    peers = [
        peer for rule in result.all("NetworkPolicy")["db"].spec.ingress for peer in getattr(rule, "from")
    ]
    return any(
        selector_from(peer.namespaceSelector).matches(namespace)
        and selector_from(peer.podSelector).matches(labels)
        for peer in peers
    )


def test_only_the_projects_own_containers_reach_an_internal_network() -> None:
    result = run(NETWORKS)
    own, other = ({"kubernetes.io/metadata.name": name} for name in ("shop", "default"))
    app, proxy = (dict(result.template(name).metadata.labels) for name in ("app", "proxy"))
    assert _admitted(result, own, app)
    assert not _admitted(result, own, proxy)
    assert not _admitted(result, own, {})
    assert not _admitted(result, other, app)
    assert _admitted(result, other | {"compose-network.orchestra.dev/shop_back": "true"}, app)


@pytest.mark.parametrize(("selector", "is_open"), [("{}", False), ("{matchLabels: {a: b}}", True)])
def test_an_internal_network_opens_nothing_that_the_user_has_closed(selector: str, is_open: bool) -> None:
    closed = making.policy("shop/closed", f"{{podSelector: {selector}, policyTypes: [Ingress]}}")
    spec = run(NETWORKS, after=[closed]).all("NetworkPolicy")["db"].spec
    assert ("Ingress" in spec.policyTypes, bool(spec.ingress)) == (True, is_open)


def test_an_internal_network_waits_for_the_upgrade_of_every_node() -> None:
    result = run(NETWORKS, nodes=[_old_node("n1")], may_fail=True)
    assert "db.networks: cannot be protected while the node n1 has an older" in result.notes("error")


@pytest.mark.parametrize(
    ("owner_file", "network"), [(NETWORKS, "public"), ("services: {proxy: {image: a}}", "shop_default")]
)
def test_projects_on_one_network_find_each_other(owner_file: str, network: str) -> None:
    owner = run(owner_file, nodes=[])
    guest = run(
        service(f"networks: [{network}]", f"networks: {{{network}: {{external: true}}}}"), project="blog"
    )
    services = [*owner.all("Service").values(), *guest.all("Service").values()]

    def resolve(name: str, template: core.PodTemplateSpec) -> list[str]:
        return [
            each.spec.externalName or f"{name}.{each.metadata.namespace}.svc.cluster.local"
            for each in services
            if f"{each.metadata.namespace}.svc.cluster.local" in template.spec.dnsConfig.searches
            and name in (each.metadata.name, *dns_aliases.aliases_of(each))
        ]

    assert resolve("app", owner.template("proxy"))[-1] == "app.blog.svc.cluster.local"
    assert resolve("proxy", guest.template("app")) == ["proxy.shop.svc.cluster.local"]
    for policy in owner.all("NetworkPolicy").values():
        is_open = any(_selects(getattr(rule, "from"), guest.template("app")) for rule in policy.spec.ingress)
        assert is_open == (policy.metadata.name in ("proxy", "app"))


def test_own_dns_servers_do_not_hide_the_other_services() -> None:
    assert run(service("dns: 192.0.2.1")).template("app").spec.dnsPolicy == "None"
    result = run(service("dns: 192.0.2.1", "  db: {image: a}"))
    assert (result.template("app").spec.dnsPolicy, "only a fallback" in result.notes("warning")) == ("", True)


def test_ipv4_mapped_addresses_are_written_as_kubernetes_takes_them() -> None:
    result = run(service("dns: '::ffff:192.0.2.1', extra_hosts: ['a=::ffff:192.0.2.2']"))
    spec = result.template("app").spec
    assert (spec.dnsConfig.nameservers, spec.hostAliases[0].ip) == (["192.0.2.1"], "192.0.2.2")


def test_another_projects_objects_are_not_overwritten() -> None:
    first = run(service(""), namespace="default")
    second = run(service(""), project="blog", namespace="default", after=first, may_fail=True)
    assert "the Service app in the namespace default belongs to the project shop" in second.notes("error")
