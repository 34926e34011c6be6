"""Certificates on a leader: the Secrets that it writes, what it asks of an authority, and what users are told."""

import asyncio
import json
import time

import pytest
from cryptography import x509
from cryptography.x509.verification import PolicyBuilder, Store

from orchestra.base.errors import NotFound
from orchestra.features.diagnosis.control.route_checks.certificates import certificate_fault
from orchestra.features.ingress.control.certificates import acme_client, acme_orders
from orchestra.features.ingress.control.certificates.acme_client import AcmeError
from orchestra.features.ingress.control.certificates.ca_secrets import home_authority
from orchestra.features.ingress.control.tls_secrets import check_tls_secret
from orchestra.features.ingress.model.https import (
    CERTIFICATE,
    RETRY,
    STATUS_ANNOTATION,
    read_certificate_statuses,
)
from orchestra.objects.kinds import INGRESS, RESOURCE_QUOTA, SECRET
from orchestra.objects.manifests import load_documents
from orchestra.objects.network import gateways
from orchestra.pb import core, meta
from orchestra.pb import routes_v1_pb2 as routes
from orchestra.security.pki.acme_settings import AcmeSettings
from tests.unit.features.ingress.control.certificates.authority import DIRECTORY, Authority
from tests.unit.features.ingress.control.leader import ingress, leading, service
from tests.unit.features.ingress.control.tls import pair, secret
from tests.waiting import until

WEB, SHOP = "web.example.org", "shop.example.org"


@pytest.fixture
def authority(monkeypatch):
    made = Authority()
    monkeypatch.setattr(acme_client, "connect", made.connect)
    monkeypatch.setattr(acme_orders, "resolve", made.resolve)
    return made


@pytest.fixture
async def leader(authority):
    async with leading(acme=AcmeSettings(DIRECTORY)) as made:
        authority.agent = await made.join("n1")
        await made.create(service("web"), core.Namespace(metadata=meta.ObjectMeta(name="other")))
        yield made


def site(*hosts, name="web", namespace="default", notes=None):
    made = ingress(name, *(f"{host}/ web" for host in hosts), namespace=namespace, tls={name: hosts})
    made.metadata.annotations.update({CERTIFICATE: "auto"} if notes is None else notes)
    return made


async def stored(leader, *hosts, name="web", namespace="default"):
    """The Secret, once it has a certificate for exactly these hosts."""
    return await until(
        lambda: leader.objects.get(SECRET, namespace, name),
        lambda found: check_tls_secret(found).names == set(hosts),
        retry_on=(NotFound,),
    )


async def problem(leader, name="web", namespace="default"):
    async def problems():
        found = await leader.objects.get(INGRESS, namespace, name)
        return [
            each.problem for each in read_certificate_statuses(found.metadata.annotations) if each.problem
        ]

    return (await until(problems))[0]


async def secret_names(leader, namespace="default"):
    await asyncio.sleep(5)
    return [each.metadata.name for each in (await leader.objects.list(SECRET, namespace)).items]


async def change(leader, changed):
    def copy(live):
        live.spec.CopyFrom(changed.spec)
        live.metadata.annotations.update(changed.metadata.annotations)

    await leader.objects.mutate(INGRESS, changed.metadata.namespace, changed.metadata.name, copy)


async def new_term(leader):
    await leader.resign()
    await leader.lead()


async def test_a_public_name_gets_a_certificate_and_renewals_and_nothing_is_written_between(
    leader, authority
):
    await leader.create(site(WEB))
    first = await stored(leader, WEB)
    assert first.type == "kubernetes.io/tls"
    assert [each.partition(", valid")[0] for each in await leader.events("web")] == [
        f"CertificateOrdered: Asking ca.invalid for a certificate for {WEB}",
        f'CertificateIssued: ca.invalid has issued a certificate for {WEB} into the Secret "web"',
    ]
    assert authority.agent.decide(f"http://{WEB}/.well-known/acme-challenge/token1") == "web:80"
    revision = leader.store.revision
    await asyncio.sleep(600)
    assert authority.calls.count("window") > 5
    assert leader.store.revision == revision
    await new_term(leader)
    await asyncio.sleep(1900)
    assert (await stored(leader, WEB)).data["tls.key"] != first.data["tls.key"]
    assert (len(authority.orders), len(authority.accounts), authority.failures) == (2, 1, [])


async def test_the_authority_can_ask_for_an_early_renewal(leader, authority):
    await leader.create(site(WEB))
    await stored(leader, WEB)
    authority.windows["next"] = [int(time.time()) - 100, int(time.time()) - 50]
    await until(lambda: len(authority.chains) == 2)


@pytest.mark.parametrize("step", ["order", "challenges", "validate", "finish", "window"])
async def test_the_next_leader_finishes_an_order_without_a_second_certificate(leader, authority, step):
    authority.held[step] = asyncio.Event()
    await leader.create(site(WEB))
    await until(lambda: step in authority.calls)
    await leader.resign()
    authority.held.clear()
    await leader.lead()
    await stored(leader, WEB)
    await asyncio.sleep(60)
    assert (len(authority.chains), authority.failures) == (1, [])


async def test_deleting_everything_in_a_loop_stays_within_the_limits(leader, authority):
    authority.life = 90 * 86400
    for number in range(8):
        await leader.create(site(WEB))
        if await secret_names(leader):
            await leader.objects.delete(INGRESS, "default", "web")
            await leader.objects.delete(SECRET, "default", "web")
        else:
            assert "5 certificates for the same hosts in a week" in await problem(leader)
            await leader.objects.delete(INGRESS, "default", "web")
        if number % 3 == 2:
            await new_term(leader)
    assert len(authority.chains) == 5


async def test_an_ingress_that_is_made_again_finds_its_certificate(leader, authority):
    await leader.create(site(WEB))
    await stored(leader, WEB)
    await leader.objects.delete(INGRESS, "default", "web")
    await leader.create(site(WEB))
    assert await secret_names(leader) == ["web"]
    assert len(authority.orders) == 1


async def test_bad_names_hold_up_no_other_and_are_tried_again_when_they_get_an_address(leader, authority):
    authority.broken = {SHOP, *(f"bad{number}.example.org" for number in range(5))}
    for host in authority.broken - {SHOP}:
        await leader.objects.create(site(host, name=host))
    await leader.create(site(WEB, SHOP))
    await stored(leader, WEB)
    assert (await problem(leader)).startswith(
        f"{SHOP} has failed at ca.invalid: Connection refused (for the master it has no address). DNS-01, "
    )
    assert authority.most_sessions == 3
    await asyncio.sleep(60)
    await new_term(leader)
    await asyncio.sleep(60)
    assert authority.failures.count(SHOP) == 2
    authority.broken.remove(SHOP)
    authority.addresses[SHOP] = ["192.0.2.1"]
    await stored(leader, WEB, SHOP)


async def test_a_user_can_end_our_own_wait_but_not_retry_after(leader, authority):
    authority.broken = {WEB}
    await leader.create(site(WEB))
    await until(lambda: len(authority.failures) == 2)
    authority.broken, authority.errors = set(), {"order": AcmeError("too many", 429, 300, True)}
    await change(leader, site(WEB, notes={RETRY: "1"}))
    await until(lambda: problem(leader), lambda said: "too many" in said)
    authority.errors, calls = {}, len(authority.calls)
    await change(leader, site(WEB, notes={RETRY: "2"}))
    await new_term(leader)
    await asyncio.sleep(290)
    assert len(authority.calls) == calls
    await stored(leader, WEB)


async def test_plain_http_works_while_the_authority_cannot_be_reached(leader, authority):
    authority.errors["open"] = AcmeError("Network is unreachable")
    await leader.create(site(WEB), site(SHOP, name="shop"))
    assert await problem(leader) == "cannot use the authority ca.invalid: Network is unreachable"
    assert authority.agent.decide(f"http://{WEB}/") == "web:80"
    found = await leader.objects.get(INGRESS, "default", "web")
    (standing,) = read_certificate_statuses(found.metadata.annotations)
    fault = certificate_fault(found, standing, int(time.time()))
    assert "ingress default/web has a problem: cannot use" in fault.text
    await asyncio.sleep(60)
    assert len(authority.calls) < 10
    authority.errors.clear()
    await stored(leader, WEB)


async def test_the_authority_is_not_told_while_no_proxy_answers(leader, authority):
    authority.agent.report = routes.ProxyReport(problem="HAProxy is missing")
    await leader.create(site(WEB))
    assert (await problem(leader)).endswith("on port 80: on node n1: HAProxy is missing")
    assert "validate" not in authority.calls
    authority.agent.report = None
    await stored(leader, WEB)
    assert len(authority.orders) == 1


async def test_a_secret_that_cannot_be_written_costs_no_second_certificate(leader, authority):
    (quota,) = load_documents(
        b"{apiVersion: v1, kind: ResourceQuota, metadata: {name: q, namespace: default}, spec: {hard: {secrets: 0}}}",
        "quota",
    ).objects
    await leader.create(quota.obj, site(WEB), site("web.lan", name="home"))
    assert "the Secret cannot be written" in await problem(leader)
    assert "exceeded quota" in await problem(leader, "home")
    await asyncio.sleep(60)
    await leader.objects.delete(RESOURCE_QUOTA, "default", "q")
    await stored(leader, WEB)
    await stored(leader, "web.lan", name="home")
    assert len(authority.chains) == 1


async def test_secrets_and_objects_of_others_are_left_alone(leader, authority):
    own = secret("web", *pair(WEB))
    other_class = site("c.lan", name="c")
    other_class.spec.ingressClassName = "contour"
    managed = site("m.lan", name="m", notes={CERTIFICATE: "auto", "cert-manager.io/cluster-issuer": "x"})
    await leader.create(own, site(WEB), other_class, managed, site("plain.lan", name="plain", notes={}))
    assert await secret_names(leader) == ["web"]
    assert (await stored(leader, WEB)).data == own.data
    assert (
        'CertificateKept: Orchestra has not made the Secret "web", and leaves it as it is'
        in await leader.events("web")
    )
    assert STATUS_ANNOTATION not in (await leader.objects.get(INGRESS, "default", "m")).metadata.annotations
    assert not authority.calls


async def test_a_certificate_that_a_user_puts_into_our_secret_stays_but_rubbish_does_not(leader):
    async def put(data):
        await leader.objects.mutate(SECRET, "default", "web", lambda live: live.data.update(data))
        await asyncio.sleep(5)
        return await stored(leader, "web.lan")

    await leader.create(site("web.lan", notes={"kubernetes.io/tls-acme": "true"}))
    await put({"tls.crt": b"rubbish"})
    own = secret("web", *pair("web.lan")).data
    await leader.objects.mutate(
        SECRET, "default", "web", lambda live: live.data.update({"tls.crt": own["tls.crt"]})
    )
    assert "tls.key is not the key of a certificate" in await problem(leader)
    assert (await put({"tls.key": own["tls.key"]})).data["tls.crt"] == own["tls.crt"]


@pytest.mark.parametrize("host", [WEB, "web.lan"])
async def test_an_older_object_cannot_take_the_host_of_another_namespace(leader, host):
    await leader.create(site("old.lan", namespace="other", notes={}), site(host))
    await stored(leader, host)
    await change(leader, site(host, namespace="other"))
    assert "belongs to another namespace" in await problem(leader, namespace="other")
    await new_term(leader)
    assert await secret_names(leader, "other") == []
    await leader.objects.delete(INGRESS, "default", "web")
    await stored(leader, host, namespace="other")


async def test_a_wildcard_cannot_cover_the_host_of_another_namespace(leader):
    await leader.create(site("web.apps.lan", notes={}), site("*.apps.lan", "*.own.lan", namespace="other"))
    await stored(leader, "*.own.lan", namespace="other")
    assert (await problem(leader, namespace="other")).startswith(
        "*.apps.lan, or a host that it covers, belongs"
    )


async def test_an_own_host_below_a_wildcard_is_no_way_to_cover_another_namespaces(leader):
    await leader.create(site("blog.apps.lan"))
    await stored(leader, "blog.apps.lan")
    await leader.create(site("bank.apps.lan", namespace="other"))
    await stored(leader, "bank.apps.lan", namespace="other")
    await leader.create(site("*.apps.lan", name="all"))
    assert "belongs to another namespace" in await problem(leader, "all")
    await new_term(leader)
    assert await secret_names(leader) == ["web"]
    await leader.objects.delete(INGRESS, "other", "web")
    await stored(leader, "*.apps.lan", name="all")


async def test_a_wildcard_that_is_issued_keeps_the_hosts_below_it(leader):
    await leader.create(site("*.apps.lan"))
    await stored(leader, "*.apps.lan")
    await leader.create(site("bank.apps.lan", "deeper.bank.apps.lan", namespace="other"))
    await stored(leader, "deeper.bank.apps.lan", namespace="other")
    assert "bank.apps.lan belongs to another namespace" in await problem(leader, namespace="other")
    await new_term(leader)
    await leader.objects.delete(SECRET, "default", "web")
    await stored(leader, "*.apps.lan")
    await leader.objects.delete(INGRESS, "default", "web")
    await stored(leader, "bank.apps.lan", "deeper.bank.apps.lan", namespace="other")
    await leader.objects.delete(SECRET, "default", "web")
    await leader.create(site("*.apps.lan"))
    assert "belongs to another namespace" in await problem(leader)


@pytest.mark.parametrize(
    ("wildcard", "value", "host"),
    [("*.example.org", "auto", WEB), ("*.example.org", "cluster", WEB), ("*.apps.lan", "none", "a.apps.lan")],
)
async def test_a_wildcard_that_is_not_issued_keeps_no_host(leader, wildcard, value, host):
    await leader.create(site(wildcard, notes={CERTIFICATE: value}))
    assert await secret_names(leader) == []
    await leader.create(site(host, namespace="other"))
    await stored(leader, host, namespace="other")


async def test_an_administrators_wildcard_and_the_tenants_hosts_leave_each_other_alone(leader):
    await leader.create(site("a.apps.lan"))
    await stored(leader, "a.apps.lan")
    await leader.create(site("*.apps.lan", namespace="kube-system"))
    await stored(leader, "*.apps.lan", namespace="kube-system")
    await leader.create(site("b.apps.lan", namespace="other"))
    await stored(leader, "b.apps.lan", namespace="other")


async def test_names_at_home_get_certificates_that_the_root_vouches_for(leader, authority):
    root = (await home_authority(leader.objects)).root
    await leader.create(site("web.localhost"))
    await stored(leader, "web.localhost")
    await change(leader, site("web.localhost", "web.home.arpa"))
    found = await stored(leader, "web.localhost", "web.home.arpa")
    assert found.data["ca.crt"] == root
    leaf = x509.load_pem_x509_certificate(found.data["tls.crt"])
    policy = (
        PolicyBuilder().store(Store(x509.load_pem_x509_certificates(root))).time(leaf.not_valid_before_utc)
    )
    assert policy.build_server_verifier(x509.DNSName("web.home.arpa")).verify(leaf, [])
    assert not authority.calls


@pytest.mark.parametrize("days", [70, -10])
async def test_a_certificate_at_home_is_replaced_after_a_sleep_and_after_a_wrong_clock(
    leader, monkeypatch, days
):
    await leader.create(site("web.lan"))
    first, true = await stored(leader, "web.lan"), time.time_ns
    monkeypatch.setattr(time, "time_ns", lambda: true() + days * 86400 * 10**9)
    await until(lambda: stored(leader, "web.lan"), lambda found: found.data != first.data)


@pytest.mark.parametrize(
    ("hosts", "value", "said"),
    [
        (
            ["*.example.org"],
            "auto",
            "is a wildcard, which needs the DNS-01 challenge, but the name is in no DNS zone",
        ),
        (["*.lan"], "auto", "use *.apps.lan"),
        (
            ["nas"],
            "auto",
            "use a name such as nas.internal, or have an administrator run `orchestra certificate permit nas`",
        ),
        (["bank.com"], "cluster", "may not certify bank.com"),
        (["web.lan"], "yes", 'orchestra.dev/certificate is "yes"'),
        ([f"h{number}.lan" for number in range(101)], "auto", "at most 100 hosts"),
        ([f"h{number}.lan" for number in range(201)], "auto", "at most 200 hosts"),
    ],
)
async def test_what_cannot_be_had_is_said(leader, authority, hosts, value, said):
    await leader.create(site(*hosts, notes={CERTIFICATE: value}))
    assert said in await problem(leader)
    assert [
        each for each in await leader.events("web") if each.startswith("CertificateFailed") and said in each
    ]
    assert (await secret_names(leader), authority.calls) == ([], [])


async def test_without_a_directory_no_authority_is_called(authority):
    async with leading() as leader:
        await leader.create(site(WEB))
        assert await problem(leader) == "ACME is off, because the leading master has --acme-directory=off"
    assert not authority.calls


def definition(kind, plural, scope):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": schema,
        "subresources": {"status": {}},
    }
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {
            "name": f"{plural}.{gateways.GROUP}",
            "annotations": {"api-approved.kubernetes.io": "unapproved"},
        },
        "spec": {
            "group": gateways.GROUP,
            "scope": scope,
            "names": {"kind": kind, "plural": plural},
            "versions": [version],
        },
    }


async def test_the_https_listeners_of_a_gateway_get_certificates(leader, authority):
    def listener(name, host, **ref):
        tls = {"mode": "Terminate", "certificateRefs": [{"group": "", "kind": "Secret", "name": name, **ref}]}
        return {"name": name, "protocol": "HTTPS", "port": 443, "hostname": host, "tls": tls}

    for each in (
        definition("GatewayClass", "gatewayclasses", "Cluster"),
        definition("Gateway", "gateways", "Namespaced"),
    ):
        await leader.create(load_documents(json.dumps(each).encode(), "definition").objects[0].obj)
    kind = await until(lambda: leader.objects.kinds.in_group(gateways.GROUP, "Gateway"))
    gateway = kind.new()
    gateway.apiVersion, gateway.metadata.namespace, gateway.metadata.name = (
        f"{gateways.GROUP}/v1",
        "default",
        "g",
    )
    gateway.metadata.annotations[CERTIFICATE] = "auto"
    listeners = [
        {"name": "http", "protocol": "HTTP", "port": 80},
        listener("web", WEB),
        listener("home", "*.apps.lan"),
    ]
    listeners += [listener("far", SHOP, namespace="other"), listener("address", "192.0.2.1")]
    gateway.content = json.dumps(
        {"spec": {"gatewayClassName": gateways.CLASS, "listeners": listeners}}
    ).encode()
    authority.front = "default/g/80"
    await leader.create(gateway)
    await stored(leader, WEB)
    await stored(leader, "*.apps.lan", name="home")
    assert await secret_names(leader, "other") == []
    found = await leader.objects.get(kind, "default", "g")
    assert {each.secret: each.problem for each in read_certificate_statuses(found.metadata.annotations)} == {
        "": 'the listener "far" names a Secret of another namespace, which is never written',
        "address": "192.0.2.1 is an address, and only names get certificates",
        "home": "",
        "web": "",
    }


async def test_a_listener_set_gets_certificates_once_its_gateway_is_ours(leader):
    async def create(kind, spec, **annotations):
        obj = (await until(lambda: leader.objects.kinds.in_group(gateways.GROUP, kind))).new()
        obj.apiVersion = f"{gateways.GROUP}/v1"
        obj.metadata.MergeFrom(meta.ObjectMeta(namespace="default", name="g", annotations=annotations))
        obj.content = json.dumps({"spec": spec}).encode()
        await leader.create(obj)

    for kind, plural in (
        ("GatewayClass", "gatewayclasses"),
        ("Gateway", "gateways"),
        ("ListenerSet", "listenersets"),
    ):
        scope = "Cluster" if kind == "GatewayClass" else "Namespaced"
        await leader.create(
            load_documents(json.dumps(definition(kind, plural, scope)).encode(), "definition").objects[0].obj
        )
    tls = {"certificateRefs": [{"name": "home"}]}
    listener = {"name": "https", "protocol": "HTTPS", "port": 443, "hostname": "nas.lan", "tls": tls}
    await create(
        "ListenerSet", {"parentRef": {"name": "g"}, "listeners": [listener]}, **{CERTIFICATE: "auto"}
    )
    await asyncio.sleep(60)
    assert await secret_names(leader, "default") == []
    await create(
        "Gateway",
        {"gatewayClassName": gateways.CLASS, "listeners": [{"name": "http", "protocol": "HTTP", "port": 80}]},
    )
    await stored(leader, "nas.lan", name="home")
