"""The warnings about the ConfigMaps that configure cluster DNS."""

import pytest

from orchestra.apiserver import ObjectStore, WriteOptions
from orchestra.pb import core

USUAL_COREFILE = """
.:53 {
    errors
    health { lameduck 5s }
    kubernetes cluster.local in-addr.arpa ip6.arpa {
        pods insecure
    }
    hosts /etc/coredns/NodeHosts {
        ttl 60 # a comment with a {
        fallthrough
    }
    forward . /etc/resolv.conf [2001:db8::1]:5353 { max_concurrent 1000 }
    import /etc/coredns/custom/*.override
}
a.lan, 192.168.0.0/16,
b.lan
{
    hosts /etc/coredns/lan.hosts
}
import /etc/coredns/custom/*.server
"""


async def warnings_of(
    objects: ObjectStore, name: str, data: dict[str, str], namespace: str = "kube-system"
) -> list[str]:
    warnings: list[str] = []
    config_map = core.ConfigMap(metadata={"namespace": namespace, "name": name}, data=data)
    await objects.create(config_map, write_options=WriteOptions(warn=warnings.append))
    return warnings


async def test_a_usual_corefile_gets_no_warning(objects: ObjectStore) -> None:
    assert (
        await warnings_of(objects, "coredns", {"Corefile": USUAL_COREFILE, "lan.hosts": "10.0.0.1 a.lan"})
        == []
    )


async def test_other_namespaces_are_not_read(objects: ObjectStore) -> None:
    assert await warnings_of(objects, "coredns", {"Corefile": "{"}, namespace="default") == []


@pytest.mark.parametrize(
    ("key", "text", "said"),
    [
        ("a.conf", "", "data[a.conf]: it is ignored: the key must end in .server or .override"),
        ("a.server", "lan {\n forward . 10.0.0.1", 'it is ignored: the block of line 1 lacks its "}"'),
        ("a.server", "forward . 10.0.0.1", "the block in line 1 is ignored: it must have the form"),
        ("a.server", "lan:5353 { cache }", "only plain DNS at port 53"),
        ("a.server", "lan { view a }", "acl and view are not supported"),
        (
            "a.override",
            "\nfile db.lan",
            "file in line 2 is ignored: only forward, hosts, rewrite and template",
        ),
        ("a.override", "forward . tls://1.1.1.1", "only plain DNS is supported"),
        ("a.override", "forward . dns.lan", '"dns.lan" is not an IP address'),
        ("a.override", "forward . 10.0.0.1 { next NXDOMAIN }", "the option next is not supported"),
        ("a.override", "hosts { 10.0.0.1 *.lan }", "hosts has no wildcards"),
        ("a.override", "hosts { fe80::1%eth0 a.lan }", "names an interface"),
        ("a.override", "hosts /etc/mine", "the ConfigMap has no key mine"),
        ("a.override", "rewrite type AAAA A", "only names can be rewritten"),
        ("a.override", "rewrite name regex (a b", "missing closing )"),
        ("a.override", "rewrite name regex a{999}b{999}c{999} b", "repeats too much"),
        ("a.override", 'template IN MX { answer "{{ .Name }} 60 IN MX 1 a." }', "the type A, AAAA or CNAME"),
        ("a.override", 'template IN A { answer "{{ .Name }} A ::1" }', "::1 does not fit the type A"),
        pytest.param("a.override", "forward . ::1\n" * 257, "at most 256 rules", id="many"),
        pytest.param("a.override", "#" * 70_000, "more than 64 KiB", id="large"),
    ],
)
async def test_what_is_ignored_gets_a_warning(objects: ObjectStore, key: str, text: str, said: str) -> None:
    (warning,) = await warnings_of(objects, "coredns-custom", {key: text})
    assert said in warning


async def test_the_nodes_that_ignore_the_settings_are_named(objects: ObjectStore) -> None:
    await objects.create(core.Node(metadata={"name": "n1"}))
    assert await warnings_of(objects, "kube-dns", {"upstreamNameservers": '["10.0.0.1"]'}) == [
        "these DNS settings do not apply on the nodes that have no pod network: n1",
    ]
