"""DNS-01 on a leader: who may use a zone, what users are told, and that no record is left behind."""

import asyncio

import pytest

from orchestra.features.ingress.control.certificates import acme_client, acme_orders
from orchestra.features.ingress.control.certificates.acme_client import AcmeError
from orchestra.features.ingress.control.tls_secrets import check_tls_secret
from orchestra.features.ingress.model.dns01.dns_zones import TEST_ANNOTATION, TEST_REQUESTED
from orchestra.features.ingress.model.https import (
    DEFAULT_CERTIFICATE_SECRET,
    DNS_ZONE_SECRET_TYPE,
    read_certificate_statuses,
)
from orchestra.objects.kinds import INGRESS, SECRET
from orchestra.pb import core, meta
from orchestra.security.pki.acme_settings import AcmeSettings
from tests.unit.features.ingress.control.certificates.authority import DIRECTORY, Authority
from tests.unit.features.ingress.control.certificates.test_issuer import change, problem, site, stored
from tests.unit.features.ingress.control.leader import ingress, leading, service
from tests.waiting import until

WILDCARD = "*.example.org"
APEX = "example.org"
WEB = "web.example.org"


@pytest.fixture
def authority(monkeypatch):
    made = Authority()
    made.life = 90 * 86400
    monkeypatch.setattr(acme_client, "connect", made.connect)
    monkeypatch.setattr(acme_orders, "resolve", made.resolve)
    return made


@pytest.fixture
async def leader(authority):
    async with leading(acme=AcmeSettings(DIRECTORY)) as made:
        authority.agent = await made.join("n1")
        await made.create(service("web"), core.Namespace(metadata=meta.ObjectMeta(name="other")))
        yield made


def zone(namespace="kube-system", **changes):
    data = {"zone": APEX, "provider": "hetzner", "auth-token": "right", "namespaces": "default"}
    data |= {key.replace("_", "-"): value for key, value in changes.items()}
    return core.Secret(
        metadata=meta.ObjectMeta(namespace=namespace, name="zone"),
        type=DNS_ZONE_SECRET_TYPE,
        data={key: value.encode() for key, value in data.items()},
    )


async def set_zone(leader, key, value):
    await leader.objects.mutate(SECRET, "kube-system", "zone", lambda it: it.data.update({key: value}))


async def test_one_certificate_has_a_wildcard_its_apex_and_a_name_outside_of_the_zone(leader, authority):
    await leader.create(zone(), site(WILDCARD, APEX, WEB, "web.example.net"))
    # Let's Encrypt would refuse WEB beside the wildcard that covers it.
    await stored(leader, WILDCARD, APEX, "web.example.net")
    assert (authority.calls.count("dns.add"), authority.txt, authority.failures) == (2, set(), [])
    await change(leader, site(WILDCARD, APEX, WEB, "shop.example.org", "web.example.net"))
    await asyncio.sleep(5)
    (status,) = read_certificate_statuses(
        (await leader.objects.get(INGRESS, "default", "web")).metadata.annotations
    )
    assert (len(status.hosts), status.problem, len(authority.orders)) == (5, "", 1)


async def test_a_tenant_gets_nothing_through_a_zone_until_it_is_allowed(leader, authority):
    authority.broken.add("mail.example.org")
    await leader.create(zone(), zone("other", namespaces="*"))
    await leader.create(site("*.lab.example.org", namespace="other"))
    await leader.create(site("mail.example.org", name="mail", namespace="other"))
    for name in ("web", "mail"):
        assert "`orchestra certificate dns allow example.org other`" in await problem(leader, name, "other")
    assert "dns.add" not in authority.calls
    await set_zone(leader, "namespaces", b"other=lab.example.org")
    await stored(leader, "*.lab.example.org", namespace="other")
    assert authority.calls.count("dns.add") == 1


async def test_a_validation_through_a_removed_zone_is_not_left_to_a_tenant(leader, authority):
    await leader.create(zone(), site(WEB))
    await stored(leader, WEB)
    await leader.objects.delete(INGRESS, "default", "web")
    await leader.objects.delete(SECRET, "kube-system", "zone")
    await leader.create(site(WEB, APEX, namespace="other"))
    await stored(leader, WEB, APEX, namespace="other")
    assert authority.denied_hosts == [WEB]


async def test_a_zone_does_not_override_the_owner_of_a_host(leader):
    await leader.create(zone(namespaces="*"), site(WEB))
    await stored(leader, WEB)
    await leader.create(site(WILDCARD, namespace="other"))
    assert "belongs to another namespace" in await problem(leader, namespace="other")


async def test_mistakes_in_a_zone_use_up_no_validations_and_a_fix_takes_effect_at_once(leader, authority):
    await leader.create(zone(provider="hetzer"), site(WILDCARD, APEX))
    assert 'provider "hetzer" is unknown (did you mean "hetzner"?)' in await problem(leader)
    await set_zone(leader, "auth-token", b"wrong")
    await set_zone(leader, "provider", b"hetzner")
    for number in range(6):
        await asyncio.sleep(2)
        await set_zone(leader, "auth-token", b"wrong%d" % number)
    assert "in the zone example.org (hetzner) has failed: its API answers 403" in await problem(leader)
    await set_zone(leader, "auth-token", b"right")
    async with asyncio.timeout(25):
        await stored(leader, WILDCARD, APEX)
    assert (authority.calls.count("validate"), authority.calls.count("dns.remove")) == (1, 2)


async def test_a_zone_is_tested_on_request_in_a_cluster_without_ingresses(leader, authority):
    async def result():
        found = await leader.objects.get(SECRET, "kube-system", "zone")
        return found.metadata.annotations[TEST_ANNOTATION]

    async def tested():
        await leader.objects.mutate(
            SECRET,
            "kube-system",
            "zone",
            lambda it: it.metadata.annotations.update({TEST_ANNOTATION: TEST_REQUESTED}),
        )
        return await until(result, lambda found: found != TEST_REQUESTED)

    await leader.create(zone(auth_token="wrong"))
    assert "not added the TXT record _acme-challenge.example.org: its API answers 403" in await tested()
    await set_zone(leader, "auth-token", b"right")
    assert (await tested(), authority.txt, authority.calls.count("dns.add")) == ("passed", set(), 2)
    authority.errors["dns.remove"] = AcmeError("its API answers 503")
    assert "failed: hetzner has not removed the TXT record" in await tested()


async def test_the_authority_is_not_asked_before_every_server_has_the_record(leader, authority):
    authority.lagging = ["ns2.example.org"]
    await leader.create(zone(propagation_timeout="5"), site(WEB))
    assert "ns2.example.org did not show it within 5 s" in await problem(leader)
    assert ("validate" in authority.calls, authority.txt) == (False, set())


async def test_a_record_that_cannot_be_checked_gets_two_minutes(leader, authority):
    authority.lagging = None
    await leader.create(zone(), site(WEB))
    await asyncio.sleep(115)
    assert "validate" not in authority.calls
    await stored(leader, WEB)


async def test_the_next_leader_removes_the_records_of_an_abandoned_order(leader, authority):
    authority.held["dns.add"] = asyncio.Event()
    await leader.create(zone(), site(WEB))
    await until(lambda: authority.txt)
    await leader.resign()
    await leader.objects.delete(INGRESS, "default", "web")
    authority.errors["dns.remove"] = AcmeError("its API answers 503")
    await leader.lead()
    await until(lambda: "dns.remove" in authority.calls)
    authority.errors.clear()
    await asyncio.sleep(130)
    assert (authority.txt, authority.calls.count("dns.remove")) == (set(), 2)


async def test_a_zone_with_one_value_answers_its_challenges_in_turn(leader, authority):
    await leader.create(zone(provider="duckdns"), site(WILDCARD, APEX), site("a.b.example.org", name="deep"))
    await asyncio.sleep(150)
    await stored(leader, WILDCARD, APEX)
    await stored(leader, "a.b.example.org", name="deep")
    assert (authority.failures, authority.txt) == ([], set())


async def test_a_wildcard_replaces_the_self_signed_default_certificate(leader, authority):
    await leader.create(ingress("any-host", "/ web"))
    await stored(leader, "ingress.invalid", name=DEFAULT_CERTIFICATE_SECRET, namespace="kube-system")
    request = site(WILDCARD, name=DEFAULT_CERTIFICATE_SECRET, namespace="kube-system")
    request.spec.rules[0].ClearField("ingressRuleValue")
    await leader.create(zone(), request)
    found = await stored(leader, WILDCARD, name=DEFAULT_CERTIFICATE_SECRET, namespace="kube-system")
    assert check_tls_secret(found).covers(WEB)
    assert authority.agent.decide(f"http://{WEB}/") == "web:80"
    events = await leader.events(DEFAULT_CERTIFICATE_SECRET, "kube-system")
    assert [each.partition(":")[0] for each in events] == ["CertificateOrdered", "CertificateIssued"]
