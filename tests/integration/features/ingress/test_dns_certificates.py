"""DNS-01 on a real cluster: the leader updates Knot DNS, and Pebble validates the records there."""

import contextlib
import time

import pytest
from cryptography import x509

from orchestra.base.errors import NotFound
from orchestra.objects.kinds import SECRET
from tests.integration.clusters import PATIENT, cluster_of
from tests.integration.features.ingress import knot
from tests.integration.features.ingress.pebble import free_ports, running
from tests.integration.features.ingress.test_certificates import Site
from tests.needs import needs
from tests.unit.features.ingress.control.leader import ingress
from tests.waiting import until

pytestmark = needs("knotd")
NAME = "_acme-challenge.example.org"
ZONES = {
    "example.org": "@ NS ns",
    "example.com": "@ NS ns\n_acme-challenge CNAME example-com.acme.example.net.",
    "acme.example.net": "@ NS ns",
}


@contextlib.asynccontextmanager
async def site_with_knot(folder, *, nodes, masters, life_seconds):
    """Yields the site, and the flags of `certificate dns add` for Knot."""
    async with running(folder, int(time.time()), life_seconds, reuse_percent=0) as pebble:
        pebble.name_server_port, https_port = free_ports(2)
        server = f"127.0.0.1:{pebble.name_server_port}"
        (folder / "key").write_text(knot.BIND_KEY, encoding="utf-16")
        zone_flags = (
            f"--provider=rfc2136 --dns-server={server} --nameservers={server} --credentials={folder}/key"
        )
        flags = {
            "master_flags": [PATIENT, *pebble.flags],
            "agent_flags": [f"--proxy-ports=80={pebble.http_port},443={https_port}"],
        }
        async with (
            knot.serving(pebble.name_server_port, ZONES),
            cluster_of(nodes, masters=masters, keep=False, **flags) as (cluster, client),
        ):
            yield Site(pebble, cluster, client, https_port), zone_flags


async def test_a_wildcard_with_its_apex_and_a_delegated_name_is_issued_and_renewed(tmp_path):
    hosts = {"*.example.org", "example.org", "example.com"}
    async with site_with_knot(tmp_path, nodes=0, masters=1, life_seconds=9) as (site, flags):

        async def certificate():
            secret = await site.client.get(SECRET, "default", "web")
            return x509.load_pem_x509_certificate(secret.data["tls.crt"])

        assert "can add and remove TXT" in await site.command(f"certificate dns add example.org {flags}")
        await site.command(f"certificate dns add acme.example.net {flags} --domains=example.com --test=false")
        await site.ask_for("web", *hosts)
        first = await until(certificate, retry_on=(NotFound,))
        second = await until(certificate, lambda found: found != first)
        await site.command("delete ingress web")
        for each in (first, second):
            names = each.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            assert set(names.get_values_for_type(x509.DNSName)) == hosts
        # The renewal answers challenges too. Pebble reuses 1% of authorizations, even if it is set to none.
        assert site.pebble.said("set VALID by completed challenge") > len(hosts)
        for name in (NAME, "example-com.acme.example.net"):
            await until(lambda name=name: knot.records(site.pebble.name_server_port, name) == [])

        # `allow` would drop the entries of a list that it cannot read.
        secret = await site.client.get(SECRET, "kube-system", "orchestra-dns-example.org")
        secret.data["namespaces"] = b"default,Shop"
        await site.client.update(secret)
        assert '"Shop" is not the name' in await site.command("certificate dns allow example.org blog", 1)


@pytest.mark.exhaustive
@needs("haproxy")
async def test_the_default_certificate_survives_wrong_credentials_and_a_change_of_leader(tmp_path):
    async with site_with_knot(tmp_path, nodes=1, masters=3, life_seconds=90 * 86400) as (site, flags):
        pebble = site.pebble
        pebble.address = site.cluster.address("n1")
        root = pebble.manage("/roots/0")

        async def told(text):
            await until(lambda: site.command("certificate list -A"), lambda listed: text in listed)

        await site.command("certificate default *.example.org")
        await told("is in no DNS zone")
        (tmp_path / "wrong").write_text(knot.BIND_KEY.replace(knot.SECRET, "d3Jvbmc="))
        said = await site.command(
            f"certificate dns add example.org {flags} --credentials={tmp_path}/wrong", 1
        )
        assert "has another secret for the TSIG key" in said
        await told("has another secret for the TSIG key")
        await site.command(
            f"certificate dns add example.org --credentials={tmp_path}/key --propagation-delay=5s --test=false"
        )
        await until(lambda: knot.records(pebble.name_server_port, NAME))
        await site.kill_leader()
        await site.served("anything.example.org", root)
        assert knot.records(pebble.name_server_port, NAME) == []

        # An entry without a Secret selects the default certificate.
        await site.client.create(ingress("plain", "plain.example.org/ web", tls={"": ["plain.example.org"]}))
        await site.served("plain.example.org", root)

        # One certificate with both kinds of challenge.
        await site.ask_for("mixed", "a.b.example.org", "web.example.com")
        assert await site.served("a.b.example.org", root) == await site.served("web.example.com", root)
        assert "example.org rfc2136 example.org default,kube-system" in " ".join(
            (await site.command("certificate dns list")).split()
        )
        await site.command("certificate dns remove example.org")
        await told("is in no DNS zone")


_GATEWAY = """
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: shared, annotations: {orchestra.dev/certificate: auto}}
spec:
  gatewayClassName: orchestra
  allowedListeners: {namespaces: {from: All}}
  listeners:
  - {name: https, protocol: HTTPS, port: 443, hostname: "*.example.org", tls: {certificateRefs: [{name: all}]}}
---
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: gateway.networking.k8s.io/v1
kind: ListenerSet
metadata: {name: shop, namespace: shop, annotations: {orchestra.dev/certificate: auto}}
spec:
  parentRef: {name: shared, namespace: default}
  listeners:
  - {name: https, protocol: HTTPS, port: 443, hostname: "*.shop.example.org", tls: {certificateRefs: [{name: shop}]}}
"""


@pytest.mark.exhaustive
@needs("haproxy")
async def test_the_listeners_of_a_gateway_and_of_a_listener_set_serve_wildcards(tmp_path):
    async with site_with_knot(tmp_path, nodes=1, masters=1, life_seconds=90 * 86400) as (site, flags):
        site.pebble.address = site.cluster.address("n1")
        root = site.pebble.manage("/roots/0")
        (tmp_path / "gateway.yaml").write_text(_GATEWAY)
        await site.command(f"certificate dns add example.org {flags}")
        await site.command(f"apply -f {tmp_path}/gateway.yaml")
        await site.served("web.example.org", root)
        await until(lambda: site.command("certificate list -n shop"), lambda listed: "may not use" in listed)
        await site.command("certificate dns allow example.org shop=shop.example.org")
        await site.served("www.shop.example.org", root)
