"""The DNS operations of the ACME client's process: against Knot DNS, and stand-ins for providers' APIs."""

import asyncio
import contextlib
import re
import sys
import time
from pathlib import Path

import dns.resolver
import pytest
import pytest_asyncio
from aiohttp import web

from orchestra.features.ingress.control.certificates.acme_client import AcmeError, connect
from orchestra.features.ingress.control.certificates.dns01.contract import DnsError
from orchestra.features.ingress.control.certificates.dns01.nameservers import NameServers
from orchestra.security.pki.keys import new_key
from tests.integration.features.ingress import knot, pebble
from tests.needs import needs

pytestmark = [needs("knotd"), pytest.mark.asyncio(loop_scope="module")]
NAME = "_acme-challenge.example.org"
TOKEN = "hunter2-token"
PUBLIC_ZONE = """
@ NS ns1
ns1 A 127.0.0.1
* CNAME home.example.net.
_acme-challenge.shop CNAME shop.acme.example.org.
_acme-challenge.away CNAME away.example.net.
_acme-challenge.loop CNAME _acme-challenge.loop
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def call():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("no_proxy", "*")
        async with connect() as made:
            yield made


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def port():
    (free,) = pebble.free_ports(1)
    async with knot.serving(free, {"example.org": PUBLIC_ZONE}):
        yield free


def rfc2136(port, name="example.org", **changes):
    options = {"server": f"127.0.0.1:{port}", "tsig-key": "acme", "tsig-secret": knot.SECRET} | changes
    return {"name": name, "provider": "rfc2136", "nameservers": [f"127.0.0.1:{port}"], "options": options}


@contextlib.asynccontextmanager
async def api(handler):
    runner = web.ServerRunner(web.Server(handler))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        yield f"http://127.0.0.1:{runner.addresses[0][1]}"
    finally:
        await runner.cleanup()


async def check_two_values_under_one_name(call, zone, values):
    for value in ("one", "two", "two"):
        await call("dns.add", zone=zone, name=NAME, value=value)
    assert values() == ["one", "two"]
    for _ in range(2):
        await call("dns.remove", zone=zone, name=NAME, value="one")
    assert values() == ["two"]
    await call("dns.remove", zone=zone, name=NAME, value="two")
    assert values() == []


async def test_dynamic_updates_and_each_reason_for_refusing_one(call, port):
    await check_two_values_under_one_name(call, rfc2136(port), lambda: knot.records(port, NAME))
    for zone, said in (
        (rfc2136(port, **{"tsig-secret": "d3Jvbmc="}), "another secret for the TSIG key"),
        (rfc2136(port, **{"tsig-key": "other"}), "accepts no TSIG key with this name"),
    ):
        with pytest.raises(AcmeError, match=said) as raised:
            await call("dns.add", zone=zone, name=f"_acme-challenge.{zone['name']}", value="one")
        assert raised.value.is_over
    with pytest.raises(AcmeError, match="not serve this zone"):
        await call(
            "dns.add", zone=rfc2136(port, "example.net"), name="_acme-challenge.example.net", value="one"
        )


async def test_records_are_looked_up_behind_a_resolver_with_its_own_version_of_the_zone(call, port):
    registry = "@ NS registry\nregistry A 127.0.0.2\nexample NS ns1.example\nns1.example A 127.0.0.1"
    at_home = {
        "org": "@ NS registry\nregistry A 127.0.0.2",
        "example.org": "@ NS ns1\nns1 A 127.0.0.3\n_acme-challenge.split TXT only-at-home",
        "home.lan": "@ NS ns\nns A 127.0.0.3\n_acme-challenge TXT private",
    }
    resolver = dns.resolver.Resolver(configure=False)
    resolver.nameservers = ["127.0.0.3"]
    resolver.port = port
    name = "_acme-challenge.split.example.org"
    async with knot.serving(port, {"org": registry}, "127.0.0.2"), knot.serving(port, at_home, "127.0.0.3"):
        servers = NameServers("example.org", (), resolver=resolver, port=port)
        await call("dns.add", zone=rfc2136(port), name=name, value="public")
        assert servers.servers_lacking(name, "public") == []
        assert servers.servers_lacking(name, "only-at-home") == ["ns1.example.org"]
        assert servers.servers_lacking("_acme-challenge.home.lan", "private") == []
        assert servers.servers_lacking("_acme-challenge.unknown.test", "any") is None
        assert servers.record_name("*.shop.example.org") == "shop.acme.example.org"
        # The zone's wildcard CNAME record matches this name, and is no delegation.
        assert servers.record_name("web.example.org") == "_acme-challenge.web.example.org"
        for host, said in (
            ("away", "to away.example.net, outside of the zone"),
            ("loop", "more than 7 CNAME"),
        ):
            with pytest.raises(DnsError, match=said):
                servers.record_name(f"{host}.example.org")


async def test_an_authorization_from_dns_is_not_reused_for_a_namespace_without_the_zone(call, port, tmp_path):
    host = "mail.example.org"
    async with pebble.running(tmp_path, int(time.time()), reuse_percent=100) as authority:
        authority.name_server_port = port
        await call("open", directory=authority.directory, ca_file=authority.ca_file)
        binding_id, binding_key = pebble.BINDING
        await call(
            "sign_in", key=new_key().decode(), email="", binding_id=binding_id, binding_key=binding_key
        )

        async def challenges(**arguments):
            url = await call("order", hosts=[host], replaces="")
            return await call("challenges", url=url, hosts=[host], **arguments)

        ((_, _, value),) = await challenges(dns_hosts=[host])
        await call("dns.add", zone=rfc2136(port), name=f"_acme-challenge.{host}", value=value)
        await call("validate")
        assert await challenges(dns_hosts=[host]) == []
        with pytest.raises(AcmeError, match="has to be validated again, with HTTP-01"):
            await challenges(denied_hosts=[host])
        ((_, token, answer),) = await challenges(denied_hosts=[host])
        assert answer.startswith(f"{token}.")


async def test_a_provider_of_the_library(call):
    rrsets = {}

    async def powerdns(request):
        if request.headers["X-API-Key"] != TOKEN:
            return web.Response(status=401, reason=f"Unknown key {request.headers['X-API-Key']}")
        assert request.path == "/api/v1/servers/localhost/zones/example.org."
        if request.method == "PATCH":
            rrsets.update({each["name"]: each for each in (await request.json())["rrsets"]})
            return web.Response(status=204)
        return web.json_response({"kind": "Native", "rrsets": list(rrsets.values())})

    def values():
        return sorted(each["content"].strip('"') for each in rrsets[f"{NAME}."]["records"])

    async with api(powerdns) as url:
        options = {"auth-token": TOKEN, "pdns-server": url}
        zone = {"name": "example.org", "provider": "powerdns", "nameservers": [], "options": options}
        await check_two_values_under_one_name(call, zone, values)
        options["auth-token"] = "wrong-token"
        with pytest.raises(AcmeError, match=r"^its API answers 401 Unknown key \[redacted\]: check the cred"):
            await call("dns.add", zone=zone, name=NAME, value="one")


async def test_route_53(call):
    stored = []

    def xml(text, status=200):
        return web.Response(status=status, text=f'<R xmlns="https://route53.amazonaws.com/doc/">{text}</R>')

    async def route53(request):
        if not re.search("Credential=KEY/[0-9]+/us-east-1/route53/", request.headers["Authorization"]):
            return xml("<Error><Code>InvalidClientTokenId</Code></Error>", 403)
        if request.path == "/2013-04-01/hostedzonesbyname":
            zone = "<HostedZone><Id>/hostedzone/{}</Id><Name>example.org.</Name><PrivateZone>{}</PrivateZone></HostedZone>"
            return xml(zone.format("HOME", "true") + zone.format("PUBLIC", "false"))
        assert request.path.rstrip("/") == "/2013-04-01/hostedzone/PUBLIC/rrset"
        for action, rrset in re.findall("<Action>(.*?)</Action>(.*?)</Change>", await request.text()):
            assert stored == ([rrset] if action == "DELETE" else [])
            stored[:] = [] if action == "DELETE" else [rrset]
        following = "<ResourceRecordSet><Name>www.example.org.</Name><Type>TXT</Type></ResourceRecordSet>"
        return xml(stored[0] if stored else following)

    async with api(route53) as url:
        options = {"access-key-id": "KEY", "secret-access-key": TOKEN, "endpoint": url}
        zone = {"name": "example.org", "provider": "route53", "nameservers": [], "options": options}
        await check_two_values_under_one_name(call, zone, lambda: re.findall('"(.*?)"', "".join(stored)))
        options["access-key-id"] = "OTHER"
        with pytest.raises(AcmeError, match=r"^its API answers 403 InvalidClientTokenId$"):
            await call("dns.add", zone=zone, name=NAME, value="one")


def environment_of_the_client():
    children = " ".join(each.read_text() for each in Path("/proc/self/task").glob("*/children")).split()
    (folder,) = (
        Path("/proc", pid) for pid in children if "acme_process" in Path("/proc", pid, "cmdline").read_text()
    )
    return dict(each.split("=", 1) for each in (folder / "environ").read_text().split("\0") if each)


@pytest.mark.usefixtures("call")
async def test_the_library_fits_our_table_and_writes_no_cache(tmp_path):
    program = Path(__file__).with_name("lexicon_checks.py")
    environment = environment_of_the_client() | {"HOME": str(tmp_path), "XDG_CACHE_HOME": str(tmp_path)}
    process = await asyncio.create_subprocess_exec(sys.executable, "-P", program, env=environment)
    assert await process.wait() == 0
    assert not any(tmp_path.iterdir())
