"""Which keys and credentials the proxy of a public VM gets."""

import asyncio

import pytest

from orchestra.features.ingress.control.tls_secrets import check_tls_secret
from orchestra.features.ingress.model.https import DEFAULT_CERTIFICATE_SECRET
from orchestra.features.sign_in.model import tickets
from orchestra.objects.exposure.verdicts import EXPOSURE
from orchestra.objects.kinds import INGRESS
from orchestra.objects.names import HOME_LABEL
from orchestra.objects.nodes import CONTROL_PLANE_LABEL
from orchestra.pb import core
from tests.unit.features.ingress.control.ingresses.signing_in import KEYS, dashboard, protected
from tests.unit.features.ingress.control.leader import ingress, matching_rule, service
from tests.unit.features.ingress.control.tls import pair, secret

HASH = b"{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="


def holds(agent, tls_secret):
    pem = check_tls_secret(tls_secret).certificate.pem
    return any(each.pem == pem for each in agent.certificates.values())


def served(name, host, secret_name="", **options):
    return ingress(name, f"{host}/ web:80", tls={secret_name or name: [host]}, **options)


async def choose(home, name, exposure):
    def edit(found):
        found.metadata.annotations[EXPOSURE] = exposure
        return True

    await home.objects.mutate(INGRESS, "default", name, edit)
    await asyncio.sleep(2)


async def test_the_vm_has_only_the_keys_of_public_names(home):
    old, vault, blog = (
        secret(name, *pair(f"{name}.org", f"{name}.home.arpa")) for name in ("old", "vault", "blog")
    )
    await home.create(service("web"), old, vault, blog, served("old", "old.org"))
    vm = await home.join("vm")
    await home.create(served("vault", "vault.home.arpa"), served("blog", "blog.org"))
    assert [holds(home.pi, each) for each in (old, vault, blog)] == [True, True, True]
    assert [holds(vm, each) for each in (old, vault, blog)] == [False, False, True]

    await choose(home, "old", "public")
    await choose(home, "blog", "private")
    assert [holds(vm, each) for each in (old, vault, blog)] == [True, False, False]
    await home.leader.resign()
    await home.leader.lead()
    await asyncio.sleep(5)
    assert [holds(vm, each) for each in (old, vault, blog)] == [True, False, False]

    await home.objects.delete(INGRESS, "default", "old")
    await asyncio.sleep(2)
    assert (vm.hosts.keys(), vm.certificates.keys()) == (home.pi.hosts.keys(), home.pi.certificates.keys())


@pytest.mark.parametrize("label", [HOME_LABEL, CONTROL_PLANE_LABEL])
async def test_a_trusted_vm_gets_everything_until_it_loses_its_label(home, label):
    vm = await home.join("vm")
    vault = secret("vault", *pair("vault.home.arpa"))
    await home.create(service("web"), vault, served("vault", "vault.home.arpa"))
    assert not holds(vm, vault)
    await home.edit_node("vm", lambda node: node.metadata.labels.update({label: "true"}))
    assert (vm.certificates, vm.hosts) == (home.pi.certificates, home.pi.hosts)
    await home.edit_node("vm", lambda node: node.metadata.labels.pop(label))
    assert not holds(vm, vault)


@pytest.mark.parametrize("sharing", ["one Secret", "a copy", "the default certificate"])
async def test_a_wildcard_of_a_private_name_stays_at_home(home, sharing):
    wildcard = pair("*.example.org")
    await home.create(service("web"), secret("first", *wildcard), secret("copy", *wildcard))
    if sharing == "the default certificate":
        await home.create(secret(DEFAULT_CERTIFICATE_SECRET, *wildcard, namespace="kube-system"))
        await home.create(ingress("nas", "nas.example.org/ web:80"))
    else:
        await home.create(served("nas", "nas.example.org", "first"))
    vm = await home.join("vm")
    await home.create(served("blog", "blog.example.org", "copy" if sharing == "a copy" else "first"))
    assert not holds(vm, secret("any", *wildcard))
    assert vm.decide("https://blog.example.org/") == "web:80"
    (warning,) = (each for each in await home.leader.events("blog") if each.startswith("KeyStaysAtHome"))
    assert "the private name nas.example.org has the same key" in warning
    edge = await home.leader.runner.control_plane.edge.get()
    assert [each.id for each in edge.away.problems({"vm"})] == ["exposure/shared-key/vm/blog.example.org"]

    await home.objects.delete(INGRESS, "default", "nas")
    await asyncio.sleep(2)
    assert holds(vm, secret("any", *wildcard))
    assert not list(edge.away.problems({"vm"}))


async def test_a_private_path_loses_its_passwords_but_does_not_fall_to_a_public_rule(home):
    vm = await home.join("vm")
    users = core.Secret(metadata={"namespace": "default", "name": "users"}, data={"auth": b"ada:" + HASH})
    admin = ingress("admin", "blog.org/admin web:80", auth_type="basic", auth_secret="users")
    admin.metadata.annotations[EXPOSURE] = "private"
    await home.create(service("web"), users, admin, ingress("blog", "blog.org/ web:80"))
    await home.create(ingress("wiki", "wiki.home.arpa/ web:80"))
    assert matching_rule(home.pi.hosts, "http://blog.org/admin").access.basic.users
    assert not any(rule.HasField("access") for host in vm.hosts.values() for rule in host.rules)
    urls = ("http://blog.org/admin", "http://blog.org/", "http://wiki.home.arpa/")
    assert list(map(vm.decide, urls)) == [503, "web:80", "web:80"]


async def test_the_vm_s_sign_in_key_opens_nothing_at_home(home):
    home.leader.runner.control_plane.sign_in_provider = lambda: asyncio.sleep(0, KEYS.provider)
    vm = await home.join("vm")
    await home.create(service("web"), dashboard())
    await home.create(protected("blog", "blog.org/ web:80"), protected("vault", "vault.home.arpa/ web:80"))
    await asyncio.sleep(2)
    key = matching_rule(home.pi.hosts, "https://vault.home.arpa/").access.sign_in.key
    assert len(key) == 32
    assert not any(key in host.SerializeToString() for host in vm.hosts.values())
    assert matching_rule(vm.hosts, "https://blog.org/").access.sign_in.key == tickets.away_key(key)


def test_a_ticket_is_signed_with_the_key_of_the_proxy_that_has_asked():
    key = KEYS.proxy_key
    away = tickets.away_key(key)
    query = {"authority": "blog.org", "challenge": "AB", "target": "Lw"}
    query["signature"] = tickets._signature(away, tickets.REQUEST, *query.values())
    ticket = tickets.ticket_url(key, tickets.parse_request(key, query), "ada", [], 1)
    assert ticket == tickets.ticket_url(away, tickets.SignInRequest("blog.org", "AB", "/"), "ada", [], 1)
