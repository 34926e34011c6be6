"""Ingresses on a leader: what its agents are sent, and what status and events say."""

import asyncio
from datetime import UTC, datetime
from pathlib import Path

import pytest

from orchestra.apiserver.authors import Author, writing_as
from orchestra.base.errors import ApiError, NotFound
from orchestra.control.agents.nodes.registration import refusal_reason
from orchestra.features.ingress.control import proxies
from orchestra.features.ingress.model.exposing import UP_LABELS
from orchestra.objects.kinds import ENDPOINT_SLICE, INGRESS, INGRESS_CLASS, NODE, SECRET, SERVICE
from orchestra.objects.manifests import load_documents
from orchestra.objects.names import PROXY_LABEL
from orchestra.objects.network.ingress_classes import DEFAULT_ANNOTATION, DISABLED_ANNOTATION
from orchestra.objects.pods.network import HOST, NETWORK_LABEL, VXLAN
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, meta, networking
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.ingresses.passwords import password_secret
from tests.unit.features.ingress.control.ingresses.translating import global_settings
from tests.unit.features.ingress.control.leader import ingress, leading, service
from tests.unit.features.ingress.control.tls import pair, secret
from tests.waiting import until

BOTH = ["192.0.2.1", "192.0.2.2"]


@pytest.fixture
async def leader():
    async with leading() as made:
        await made.join("n1")
        await made.join("n2")
        await made.create(service("web"))
        yield made


async def has_addresses(leader, name, addresses):
    await until(lambda: leader.addresses(name), lambda found: found == addresses)


async def is_answered(agent, url, answer):
    await until(lambda: agent.decide(url), lambda found: found == answer)


async def annotate_class(leader, key, value):
    await leader.objects.mutate(
        INGRESS_CLASS, "", "orchestra", lambda found: found.metadata.annotations.update({key: value})
    )


async def label(leader, node, value, key=PROXY_LABEL):
    await leader.objects.mutate(NODE, "", node, lambda found: found.metadata.labels.update({key: value}))


async def test_routes_exist_only_while_an_ingress_does(leader):
    first = leader.agents[0]
    assert (leader.runner.control_plane.edge.actor, first.orders) == (None, [])
    await leader.create(ingress("web", "a.org/ web"))
    assert [agent.decide("https://a.org/") for agent in leader.agents] == ["web:80"] * 2
    assert await leader.addresses("web") == BOTH
    assert await leader.events("web") == []
    stored = await leader.objects.get(SECRET, "kube-system", "orchestra-ingress-tls")
    assert first.certificates[first.fronts["nodes/443"].default_certificate].pem.startswith(
        stored.data["tls.crt"]
    )

    first.orders.clear()
    await leader.create(ingress("more", "b.org/ web"))
    assert [key[1] for key, _ in first.orders] == ["b.org", "b.org"]
    revision = leader.store.revision
    await asyncio.sleep(100)
    assert leader.store.revision == revision

    for name in ("web", "more"):
        await leader.objects.delete(INGRESS, "default", name)
    await until(lambda: not (first.fronts or first.hosts or first.certificates))


async def test_a_problem_is_told_once_and_so_is_its_end(leader):
    await leader.create(ingress("app", "a.org/ app:http", tls={"app": ["a.org"]}))
    told = [
        'BackendNotFound: The Service "app" does not exist in the namespace "default"',
        'InvalidCertificate: The Secret "app" does not exist in the namespace "default". '
        "HTTPS uses the default certificate",
    ]
    assert await leader.events("app") == told
    await leader.create(service("app", port=8080))
    assert leader.agents[0].decide("http://a.org/") == "app:8080"
    await leader.create(secret("app", *pair("a.org")))
    assert leader.agents[0].decide("http://a.org/") == 308
    assert await leader.events("app") == [*told, "Served: All rules are served"]


async def test_a_certificate_is_renewed_alone_and_its_end_is_told(leader):
    await leader.create(secret("app", *pair("a.org")), ingress("app", "a.org/ web", tls={"app": ["a.org"]}))
    leader.agents[0].orders.clear()
    ends = datetime.fromtimestamp(leader.objects.clock.wall_ns() // 10**9 + 20, UTC)
    await leader.objects.update(secret("app", *pair("a.org", ends=ends)))
    assert await leader.events("app") == []
    assert leader.agents[0].orders == [("default/app", False)]
    await asyncio.sleep(20)
    assert await leader.events("app") == [
        'InvalidCertificate: The certificate of the Secret "app" has expired'
    ]


async def test_the_older_namespace_keeps_its_path_and_its_certificate(leader):
    agent = leader.agents[0]
    await leader.create(
        core.Namespace(metadata=meta.ObjectMeta(name="another")),
        secret("tls", *pair("a.org")),
        secret("tls", *pair("a.org"), namespace="another"),
        service("other", "another"),
        ingress("web", "a.org/ web", tls={"tls": ["a.org"]}),
        ingress("late", "a.org/ other", "a.org/b other", namespace="another", tls={"tls": ["a.org"]}),
    )
    assert [agent.decide(f"https://a.org/{path}") for path in "ab"] == ["web:80", "other:80"]
    assert agent.hosts["nodes/443", "a.org", False].certificate == "default/tls"
    assert await leader.events("web") == []
    assert sorted(await leader.events("late", "another")) == [
        "Conflict: The certificate for a.org is that of the older Ingress default/web",
        "Conflict: The path / of a.org belongs to the older Ingress default/web",
    ]
    await leader.objects.delete(INGRESS, "default", "web")
    await is_answered(agent, "https://a.org/a", "other:80")
    assert "default/tls" not in agent.certificates


async def test_a_name_that_up_has_made_yields_to_a_younger_ingress(leader):
    guessed = ingress("guessed", "web.localhost/ web")
    guessed.metadata.labels.update(UP_LABELS)
    await leader.create(service("other"), guessed, ingress("own", "web.localhost/ other"))
    assert leader.agents[0].decide("http://web.localhost/") == "other:80"
    assert await leader.events("own") == await leader.events("guessed") == []


async def test_an_ingress_without_the_label_of_up_ranks_by_its_age_again(leader):
    guessed = ingress("guessed", "web.localhost/ web")
    guessed.metadata.labels.update(UP_LABELS)
    await leader.create(service("other"), guessed, ingress("own", "web.localhost/ other"))
    await leader.objects.mutate(INGRESS, "default", "guessed", lambda found: found.metadata.labels.clear())
    await is_answered(leader.agents[0], "http://web.localhost/", "web:80")


async def test_a_certificate_makes_only_its_own_namespace_redirect(leader):
    agent = leader.agents[0]
    await leader.create(
        secret("tls", *pair("a.org")),
        ingress("plain", "a.org/plain web"),
        ingress("foreign", "a.org/foreign web", namespace="kube-public"),
        ingress("secured", "a.org/ web", tls={"tls": ["a.org"]}),
    )
    assert [agent.decide(f"http://a.org/{path}") for path in ("plain", "foreign")] == [308, "web:80"]
    await leader.objects.delete(SECRET, "default", "tls")
    await is_answered(agent, "http://a.org/plain", "web:80")
    await is_answered(agent, "http://a.org/", "web:80")


async def test_a_refused_ingress_has_no_address(leader):
    await leader.create(ingress("web", "a.org/ web", auth_type="basic"))
    assert [each.partition(":")[0] for each in await leader.events("web")] == ["Refused"]
    assert (await leader.addresses("web"), leader.agents[0].decide("http://a.org/")) == ([], 503)


async def test_another_class_gets_the_ingress_with_an_empty_status(leader):
    def to_other_class(found):
        found.spec.ingressClassName = "contour"

    def set_theirs(found):
        found.status.loadBalancer.ingress.add(ip="192.0.2.1")

    await leader.create(ingress("web", "a.org/ web"), ingress("stays", "b.org/ web"))
    await leader.objects.mutate(INGRESS, "default", "web", to_other_class)
    await has_addresses(leader, "web", [])
    assert leader.agents[0].decide("http://a.org/") == 404
    await leader.objects.mutate(INGRESS, "default", "web", set_theirs, subresource="status")
    await label(leader, "n1", "false")
    await has_addresses(leader, "stays", ["192.0.2.2"])
    assert await leader.addresses("web") == ["192.0.2.1"]


async def test_the_class_is_the_default_unless_another_is(leader):
    async def is_default(wanted):
        def holds(found):
            return (found.metadata.annotations.get(DEFAULT_ANNOTATION) == "true") == wanted

        await until(lambda: leader.objects.get(INGRESS_CLASS, "", "orchestra"), holds, retry_on=NotFound)

    agent, other = leader.agents[0], networking.IngressClass(spec={"controller": "example.com/other"})
    other.metadata.name, other.metadata.annotations[DEFAULT_ANNOTATION] = "other", "true"
    await leader.objects.create(other)
    assert (await leader.objects.create(ingress("theirs", "a.org/ web"))).spec.ingressClassName == "other"
    await is_default(False)
    await annotate_class(leader, DEFAULT_ANNOTATION, "false")
    await leader.objects.delete(INGRESS_CLASS, "", "other")
    annotated = ingress("annotated", "c.org/ web")
    annotated.metadata.annotations["kubernetes.io/ingress.class"] = "orchestra"
    await leader.create(ingress("classless", "b.org/ web"), annotated)
    assert [agent.decide(f"http://{host}.org/") for host in "abc"] == [404, 404, "web:80"]

    await leader.objects.delete(INGRESS_CLASS, "", "orchestra")
    await is_default(True)
    await has_addresses(leader, "classless", BOTH)

    await annotate_class(leader, DISABLED_ANNOTATION, "true")
    await is_default(False)
    await has_addresses(leader, "annotated", [])
    await until(lambda: not agent.fronts)


async def test_which_nodes_get_routes_and_keys(leader, monkeypatch):
    monkeypatch.setattr(proxies, "NODES_MAX", 3)
    for name, more in (("no-agent", {"version": ""}), ("n3", {}), ("a-late-one", {})):
        await asyncio.sleep(1)
        await leader.join(name, **more)

    async def are_chosen(*names):
        await until(lambda: tuple(each.register.name for each in leader.agents if each.certificates) == names)

    await leader.create(ingress("web", "a.org/ web"))
    await are_chosen("n1", "n2", "n3")
    await label(leader, "n2", "false")
    await are_chosen("n1", "n3", "a-late-one")
    await label(leader, "n2", "true")
    await are_chosen("n2")
    await has_addresses(leader, "web", ["192.0.2.2"])
    assert (leader.agents[0].hosts, leader.agents[2].orders) == ({}, [])


async def test_a_mixed_cluster_names_only_its_nodes_with_a_pod_network(leader):
    await leader.create(ingress("web", "a.org/ web"))
    for network, addresses in ((VXLAN, ["192.0.2.2"]), (HOST, BOTH)):
        await label(leader, "n2", network, NETWORK_LABEL)
        await has_addresses(leader, "web", addresses)
        assert [agent.decide("http://a.org/") for agent in leader.agents] == ["web:80"] * 2


def test_a_node_cannot_ask_for_the_keys():
    register = wire.Register(name="n1", instance="1", labels={PROXY_LABEL: "true"})
    assert "cannot give itself" in refusal_reason(register, is_restricted=True)


async def test_the_policy_of_the_manual_keeps_a_tenant_to_its_hosts(leader):
    manual = (Path(__file__).parents[6] / "docs/how-to/ingress.md").read_text()
    policy = next(block for block in manual.split("```") if "kind: ValidatingAdmissionPolicy" in block)
    loaded = load_documents(policy.removeprefix("yaml").encode(), "manual")
    await leader.create(*(each.obj for each in loaded.objects))
    own = "a.default.example.org"
    await leader.create(ingress("good", f"{own}/ web", tls={"tls": [own]}, from_to_www_redirect="true"))
    for bad in (
        ingress("bad", "a.other.example.org/ web"),
        ingress("bad", "/ web"),
        ingress("bad", default="web"),
        ingress("bad", f"{own}/ web", server_alias="a.org"),
        ingress("bad", "www.default.example.org/ web", from_to_www_redirect="true"),
        ingress("bad", f"{own}/ web", tls={"tls": ["a.org"]}),
    ):
        with writing_as(Author("tenant")), pytest.raises(ApiError, match="every host has to end"):
            await leader.objects.create(bad)


async def test_what_the_proxies_report_reaches_status_and_events(leader):
    first, second = leader.agents
    first.report = routes.ProxyReport(problem="HAProxy is not installed")
    second.report = routes.ProxyReport(
        ports={"nodes/80": 8080, "nodes/443": 8443}, refused={"Ingress/default/web": "too long"}
    )
    await leader.create(ingress("web", "a.org/ web"))
    assert await leader.events("web") == [
        "RefusedByProxy: The proxy answers 500 for a rule that it cannot serve: too long"
    ]
    [entry] = (await leader.objects.get(INGRESS, "default", "web")).status.loadBalancer.ingress
    assert (entry.ip, [each.port for each in entry.ports]) == ("192.0.2.2", [8080, 8443])
    await second.disconnect()
    await has_addresses(leader, "web", [])
    assert (await leader.events("web"))[
        -1
    ] == "NotServed: No node serves Ingresses: on node n1: HAProxy is not installed"


async def test_a_new_leader_takes_no_route_and_no_address_away(leader):
    await leader.create(*(ingress(f"web-{index}", f"{index}.org/ web") for index in range(30)))
    written = [each.metadata.resourceVersion for each in (await leader.objects.list(INGRESS)).items]
    await leader.resign()
    await leader.objects.delete(INGRESS, "default", "web-0")
    first, second = leader.agents
    first.orders.clear()
    second.is_silent = True
    await leader.lead()
    await asyncio.sleep(10)
    assert (first.orders[0], first.orders[-3]) == (("pending", False), ("pending", True))
    assert {key[1] for key, removed in first.orders if removed and key != "pending"} == {"0.org"}
    second.is_silent = False
    second.send_report()
    await asyncio.sleep(30)
    assert [each.metadata.resourceVersion for each in (await leader.objects.list(INGRESS)).items] == written[
        1:
    ]


async def test_a_new_leader_sends_no_route_without_its_restrictions(leader):
    await leader.resign()
    protected = ingress("web", "a.org/ web", auth_type="basic", auth_secret="users")
    await leader.create(protected, password_secret(), global_settings(whitelist_source_range="10.0.0.0/8"))
    await leader.lead()
    await asyncio.sleep(10)
    agent = leader.agents[0]
    key = ("nodes/80", "a.org", False)
    access = agent.hosts[key].rules[0].access
    assert (agent.orders.count((key, False)), bool(access.sources), bool(access.basic.users)) == (
        1,
        True,
        True,
    )


async def test_a_node_that_flaps_costs_many_ingresses_no_write(leader):
    for index in range(300):
        await leader.objects.create(ingress(f"web-{index}", f"a.org/{index} web"))
    await asyncio.sleep(10)
    written, second = (await leader.objects.list(INGRESS)).items, leader.agents[1]
    assert {len(each.status.loadBalancer.ingress) for each in written} == {2}
    for _ in range(4):
        await second.disconnect()
        await asyncio.sleep(1.5)
        second.connect(leader.hub)
        await asyncio.sleep(1)
    await asyncio.sleep(10)
    assert (await leader.objects.list(INGRESS)).items == written
    await second.disconnect()
    await has_addresses(leader, "web-299", ["192.0.2.1"])


async def test_a_pool_gives_all_ingresses_one_address():
    async def endpoints():
        found = (await leader.objects.list(ENDPOINT_SLICE, "kube-system")).items
        return sorted(
            (each.nodeName, *each.addresses, *(port.port for port in part.ports))
            for part in found
            for each in part.endpoints
        )

    async with leading(pool="192.0.2.240/30") as leader:
        await leader.join("n1")
        second = await leader.join("n2")
        second.report = routes.ProxyReport(ports={"nodes/80": 8080, "nodes/443": 8443})
        await leader.create(ingress("web", "a.org/ web"))
        await has_addresses(leader, "web", ["192.0.2.240"])
        made = await leader.objects.get(SERVICE, "kube-system", "orchestra-ingress")
        assert (made.spec.externalTrafficPolicy, [port.port for port in made.spec.ports]) == (
            "Local",
            [80, 443],
        )
        assert await endpoints() == [("n1", "192.0.2.1", 80, 443), ("n2", "192.0.2.2", 8080, 8443)]

        second.report = routes.ProxyReport(ports={"nodes/443": 443}, unserved_fronts={"nodes/80": "taken"})
        second.send_report()
        await until(endpoints, lambda found: found == [("n1", "192.0.2.1", 80, 443)])
        second.report = None
        second.send_report()
        await until(endpoints, lambda found: len(found) == 2)

        await leader.resign()
        await leader.lead()
        await second.disconnect()
        await until(endpoints, lambda found: found == [("n1", "192.0.2.1", 80, 443)])
        assert await leader.objects.get(SERVICE, "kube-system", "orchestra-ingress") == made

        await leader.objects.delete(INGRESS, "default", "web")
        await until(endpoints, lambda found: not found)
        assert not (await leader.objects.list(SERVICE, "kube-system")).items


async def test_orchestra_stands_in_for_nginx_until_that_controller_is_installed(leader):
    made = ingress("web", "a.org/ web")
    made.spec.ingressClassName = "nginx"
    await leader.create(made, ingress("stays", "b.org/ web"))
    await until(lambda: leader.addresses("web"))
    assert leader.agents[0].decide("http://a.org/") == "web:80"
    real = networking.IngressClass(metadata={"name": "nginx"}, spec={"controller": "k8s.io/ingress-nginx"})
    await leader.objects.create(real)
    await has_addresses(leader, "web", [])
    await until(lambda: leader.agents[0].decide("http://a.org/") == 404)
    await leader.objects.delete(INGRESS_CLASS, "", "nginx")
    await until(lambda: leader.addresses("web"))


async def test_a_canary_and_its_main_ingress_follow_each_other(leader):
    def weights():
        hosts = leader.agents[0].hosts.values()
        return {rule.canary.weight for each in hosts for rule in each.rules}

    await leader.create(service("next"))
    await leader.create(ingress("canary", "a.org/ next", canary="true", canary_weight="10"))
    await until(lambda: leader.events("canary"), lambda found: "no main Ingress" in str(found))
    assert await leader.addresses("canary") == []
    await leader.create(ingress("main", "a.org/ web"))
    await has_addresses(leader, "canary", BOTH)
    assert weights() == {10}
    changed = {"nginx.ingress.kubernetes.io/canary-weight": "30"}
    await leader.objects.mutate(
        INGRESS, "default", "canary", lambda it: it.metadata.annotations.update(changed)
    )
    await until(weights, lambda found: found == {30})
    await leader.objects.delete(INGRESS, "default", "canary")
    await until(weights, lambda found: found == {0})
