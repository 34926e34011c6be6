"""The names of the cluster, as a client gets them."""

from ipaddress import ip_address

import dns.flags
import pytest

from orchestra.objects.network.dns_aliases import DNS_ALIASES
from orchestra.pb import agent_v1_pb2 as wire
from tests.integration.agents.network.dns.stage import query_for, short, staged
from tests.unit.agents.network.dns.samples import OWN, WEB, alias, endpoint, service, slice_of
from tests.waiting import until

DB = "db.shop.svc.k.test."
NO_NAME, NO_DATA = "NXDOMAIN", []


def reverse(address):
    return ip_address(address).reverse_pointer


ANSWERS = [
    (WEB, "A", ["10.96.0.10"]),
    (WEB, "AAAA", ["fd96::a"]),
    (WEB, "ANY", ["10.96.0.10", "fd96::a"]),
    (WEB, "MX", NO_DATA),
    (WEB, "SRV", [f"0 50 443 {WEB}", f"0 50 80 {WEB}"]),
    (f"_http._tcp.{WEB}", "SRV", [f"0 100 80 {WEB}"]),
    (f"_quic._udp.{WEB}", "SRV", [f"0 100 443 {WEB}"]),
    (f"_quic._tcp.{WEB}", "SRV", NO_NAME),
    (f"_http._tcp.{WEB}", "A", NO_DATA),
    (f"_tcp.{WEB}", "SRV", NO_DATA),
    (f"a._http._tcp.{WEB}", "SRV", NO_NAME),
    (f"10-244-0-7.{WEB}", "A", ["10.244.0.7"]),
    ("plain.shop.svc.k.test", "AAAA", NO_DATA),
    ("_._tcp.plain.shop.svc.k.test", "SRV", NO_NAME),
    (DB, "A", ["10.244.0.2", "10.244.0.3"]),
    (f"db-0.{DB}", "A", ["10.244.0.2"]),
    (f"db-0.{DB}", "AAAA", ["fd44::2"]),
    (f"db-2.{DB}", "A", NO_NAME),
    (f"_sql._tcp.{DB}", "SRV", [f"0 50 5432 10-244-0-3.{DB}", f"0 50 5432 db-0.{DB}"]),
    ("down.shop.svc.k.test", "A", NO_NAME),
    ("down.shop.svc.k.test", "SRV", NO_NAME),
    ("early.shop.svc.k.test", "A", ["10.244.0.6"]),
    ("www.shop.svc.k.test", "A", ["10.96.0.10", WEB]),
    ("outside.shop.svc.k.test", "CNAME", ["a.example."]),
    ("dangling.shop.svc.k.test", "A", NO_NAME),
    ("web.other.svc.k.test", "A", NO_NAME),
    (r"web\.shop.svc.k.test", "A", NO_NAME),
    ("shop.svc.k.test", "A", NO_DATA),
    ("other.svc.k.test", "A", NO_NAME),
    ("svc.k.test", "A", NO_DATA),
    ("example.org.k.test", "A", NO_NAME),
    ("1-2-3-4.shop.pod.k.test", "A", ["1.2.3.4"]),
    ("1-2-3-4.shop.pod.k.test", "AAAA", NO_DATA),
    ("fd44--2.shop.pod.k.test", "AAAA", ["fd44::2"]),
    ("1-2-3-256.shop.pod.k.test", "A", NO_NAME),
    ("dns-version.k.test", "TXT", ['"1.1.0"']),
    ("k.test", "NS", ["ns.dns.k.test."]),
    ("ns.dns.k.test", "A", [OWN]),
    (reverse("10.96.0.10"), "PTR", [WEB]),
    (reverse("fd96::a"), "PTR", [WEB]),
    (reverse("fd44::2"), "PTR", [f"db-0.{DB}"]),
    (reverse("10.244.0.3"), "PTR", [f"10-244-0-3.{DB}"]),
    (reverse("10.244.0.4"), "PTR", NO_NAME),
    (reverse("10.244.0.7"), "PTR", [f"10-244-0-7.{WEB}"]),
    (reverse("10.244.0.8"), "PTR", NO_NAME),
    (reverse("10.96.0.10"), "A", NO_DATA),
]


@pytest.mark.parametrize(("name", "type_", "wanted"), ANSWERS)
@staged()
async def test_answers(stage, name, type_, wanted):
    # The second reply of each pair is a kept one.
    for tcp in (False, False, True, True):
        reply = await stage.ask(name, type_, tcp=tcp)
        assert short(reply) == wanted
        assert dns.flags.to_text(reply.flags) == "QR AA RD RA"
        assert {each.ttl for each in reply.answer + reply.authority} == {5}
        if wanted in (NO_NAME, NO_DATA):
            (soa,) = reply.authority
            assert soa[0].minimum == 5
            assert reply.question[0].name.is_subdomain(soa.name)
    assert stage.first.heard.empty()


@pytest.mark.parametrize("name", ["circle", "long"])
@staged()
async def test_an_external_name_that_cannot_be_resolved_is_a_failure(stage, name):
    assert await stage.short(f"{name}.shop.svc.k.test") == "SERVFAIL"


@staged()
async def test_srv_comes_with_the_addresses_of_its_targets(stage):
    reply = await stage.ask(f"_http._tcp.{WEB}", "SRV")
    assert sorted(map(str, reply.additional)) == [f"{WEB} 5 IN A 10.96.0.10", f"{WEB} 5 IN AAAA fd96::a"]


@staged()
async def test_the_case_of_the_question_is_kept(stage):
    for name in (WEB, "wEb.SHOP.svc.K.test.", "A.Example.", "a.examplE."):
        reply = await stage.ask(name)
        assert (str(reply.question[0].name), str(reply.answer[0].name)) == (name, name)


@staged()
async def test_kept_replies_follow_each_change(stage):
    name = "new.lab.svc.k.test."
    stage.catalog.set_service(alias("via", name))
    questions = [
        (name, "A"),
        ("via.shop.svc.k.test", "A"),
        ("lab.svc.k.test", "A"),
        (reverse("10.96.1.1"), "PTR"),
    ]

    async def answers():
        return [await stage.short(*each) for each in questions]

    assert await answers() == [NO_NAME] * 4
    stage.catalog.set_service(service("new", "10.96.1.1", namespace="lab"))
    assert await answers() == [["10.96.1.1"], ["10.96.1.1", name], NO_DATA, [name]]
    stage.catalog.set_service(service("new", "10.96.1.2", namespace="lab"))
    assert await answers() == [["10.96.1.2"], ["10.96.1.2", name], NO_DATA, NO_NAME]
    stage.catalog.remove_service("lab", "new")
    assert await answers() == [NO_NAME] * 4


@staged()
async def test_an_endpoint_of_two_services_keeps_the_name_that_is_left(stage):
    pointer, other = reverse("10.244.0.2"), "x.down.shop.svc.k.test."
    assert await stage.short(other) == NO_NAME
    stage.catalog.set_slice(slice_of("down", endpoint("10.244.0.2", "x")))
    assert await stage.short(other) == ["10.244.0.2"]
    assert await stage.short(pointer, "PTR") == [f"db-0.{DB}", other]
    stage.catalog.remove_slice("shop", "db")
    assert await stage.short(pointer, "PTR") == [other]


@staged()
async def test_an_endpoint_behind_a_cluster_ip_is_named_only_if_it_has_no_other_name(stage):
    pointer = reverse("10.244.0.8")
    assert await stage.short(pointer, "PTR") == NO_NAME
    stage.catalog.set_slice(slice_of("web", endpoint("10.244.0.8"), endpoint("192.0.2.1")))
    assert await stage.short(pointer, "PTR") == [f"10-244-0-8.{WEB}"]
    stage.first.says("PTR nas.example.")
    assert await stage.short(reverse("192.0.2.1"), "PTR") == ["nas.example."]
    stage.catalog.set_slice(slice_of("db", endpoint("10.244.0.8", "db-0")))
    assert await stage.short(pointer, "PTR") == [f"db-0.{DB}"]
    stage.catalog.remove_slice("shop", "db")
    stage.catalog.remove_slice("shop", "web")
    assert await stage.short(pointer, "PTR") == NO_NAME


@staged()
async def test_a_deleted_service_names_no_endpoint(stage):
    pointer = reverse("10.244.0.7")
    assert await stage.short(pointer, "PTR") == [f"10-244-0-7.{WEB}"]
    stage.catalog.set_slice(slice_of("web", endpoint("10.244.0.7"), endpoint("10.244.0.8")))
    stage.catalog.remove_service("shop", "web")
    assert await stage.short(pointer, "PTR") == NO_NAME


@staged()
async def test_a_change_drops_only_the_replies_that_it_concerns(stage):
    others = [DB, "gone.shop.svc.k.test", reverse("10.96.0.11")]
    for name in (WEB, *others):
        await stage.ask(name)
    stage.catalog.remove_service("shop", "web")
    assert set(stage.server.replies.by_query) == {query_for(name)[2:] for name in others}


@staged()
async def test_readiness_from_the_disk_does_not_hide_a_service(stage):
    stage.catalog.load(stage.catalog.dump())
    assert await stage.short("down.shop.svc.k.test") == ["10.244.0.5"]
    stage.catalog.keep_only([("shop", "down")], [("shop", "down")])
    assert await stage.short("down.shop.svc.k.test") == NO_NAME


@staged()
async def test_another_domain(stage):
    assert await stage.short(WEB) == ["10.96.0.10"]
    stage.server.set_network(wire.ClusterNetwork(domain="home"))
    assert await stage.short("web.shop.svc.home") == ["10.96.0.10"]
    assert await stage.short(WEB) == ["192.0.2.1"]


@staged(reuse_s=0)
async def test_each_endpoint_comes_first_at_times(stage):
    first = (await stage.ask(DB)).answer[0][0]
    await until(lambda: stage.ask(DB), lambda reply: reply.answer[0][0] != first)


def with_aliases(obj, aliases):
    obj.metadata.annotations[DNS_ALIASES] = aliases
    return obj


@staged()
async def test_aliases_follow_each_change(stage):
    async def answers(*names):
        return [await stage.short(f"{name}.shop.svc.k.test") for name in names]

    assert await answers("my_db", "db.internal", "x.web") == [NO_NAME] * 3
    stage.catalog.set_service(with_aliases(service("db", "None"), "My_DB, db.internal,x.web,down,web"))
    pods = ["10.244.0.2", "10.244.0.3"]
    assert await answers("my_db", "db.internal", "x.web") == [pods] * 3
    # A Service keeps its name, even without endpoints.
    assert await answers("web", "down") == [["10.96.0.10"], NO_NAME]
    assert await stage.short("my_db.other.svc.k.test") == NO_NAME

    stage.catalog.set_service(with_aliases(service("twin", "None"), "my_db,twin_only"))
    assert await answers("my_db", "twin_only") == [pods, NO_NAME]
    stage.catalog.set_slice(slice_of("twin", endpoint("10.244.0.3"), endpoint("10.244.0.9")))
    assert await answers("my_db", "twin_only") == [[*pods, "10.244.0.9"], ["10.244.0.3", "10.244.0.9"]]

    stage.catalog.remove_service("shop", "db")
    stage.catalog.set_service(with_aliases(alias("twin", WEB), "my_db"))
    assert await answers("my_db", "db.internal", "twin_only") == [["10.96.0.10", WEB], NO_NAME, NO_NAME]


@staged()
async def test_only_pods_with_docker_options_get_short_names(stage):
    async def ask(name, source):
        return short(await stage.receive(stage.send(query_for(name), source=source)))

    docker_pod = "127.0.9.21"
    other_pod = "127.0.9.22"
    stage.docker_pods[docker_pod] = ["gateway", "shop"]
    for _ in range(3):
        assert await ask("web.", other_pod) == await ask("new.", docker_pod) == ["192.0.2.1"]
        assert await ask("web.", docker_pod) == ["10.96.0.10"]
    stage.catalog.set_service(service("new", "10.96.0.77"))
    assert await ask("new.", docker_pod) == ["10.96.0.77"]
