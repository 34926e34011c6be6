"""The TLS annotations and settings, from Ingresses to the route table."""

import pytest
from cryptography import x509

from orchestra.features.ingress.control.route_table import HostPart, RouteTable, SourceRoutes
from orchestra.features.ingress.control.route_table.sources import HostKey
from orchestra.features.ingress.model.pem_bundles import certificates_in, limit_depth
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.authorities import Identity, authority, secret_of
from tests.unit.features.ingress.control.ingresses.translating import global_settings, translate_all
from tests.unit.features.ingress.control.leader import ingress, service

ROOT = authority()
OBJECTS = [
    service("web"),
    service("other"),
    secret_of("ca", ROOT),
    secret_of("ca", ROOT, namespace="stranger"),
    secret_of("empty"),
    secret_of("bad-crl", ROOT, ca_crl=b"none"),
    secret_of("tls", own=Identity("CN=edge", names=["a.org", "a.localhost"])),
]


def translated(*objects):
    """Returns the hosts by (port, name), and the problems as one text."""
    entries, problems = translate_all(*OBJECTS, *objects)
    hosts = {
        (it.host.front.partition("/")[2], it.host.name): it.host for it in entries if it.HasField("host")
    }
    return hosts, " | ".join(f"{reason}: {message}" for reason, message in problems)


@pytest.mark.parametrize(
    ("annotations", "why"),
    [
        ({"auth_tls_secret": "missing"}, "does not exist"),
        ({"auth_tls_secret": "stranger/ca"}, "of another namespace"),
        ({"auth_tls_secret": "empty"}, "ca.crt is missing"),
        ({"auth_tls_secret": "bad-crl"}, "ca.crl has no revocation list in PEM"),
        ({"auth_tls_secret": "ca", "auth_tls_verify_client": "maybe"}, "one of on, off, optional"),
        ({"auth_tls_secret": "ca", "auth_tls_match_cn": "alice"}, 'begins with "CN="'),
        ({"auth_tls_verify_client": "on"}, "needs auth-tls-secret"),
        ({"proxy_ssl_verify": "on", "proxy_ssl_secret": "missing"}, "does not exist"),
        ({"proxy_ssl_verify": "on", "proxy_ssl_name": "a b"}, "a DNS name"),
        ({"ssl_passthrough": "true", "auth_tls_secret": "ca"}, "only source ranges"),
        ({"ssl_passthrough": "true", "auth_url": "http://auth.example/"}, "only source ranges"),
    ],
)
def test_a_restriction_that_cannot_be_enforced_refuses_the_ingress(annotations, why):
    hosts, problems = translated(ingress("i", "a.org/ web", **annotations))
    assert problems.startswith("Refused: ")
    assert why in problems
    assert [rule.answer.status for rule in hosts["443", "a.org"].rules] == [503]
    assert not hosts["443", "a.org"].HasField("stream")


@pytest.mark.parametrize("has_stranger", [False, True])
def test_the_other_ingresses_of_a_host_are_never_served_without_its_client_certificates(has_stranger):
    """With an older Ingress of another namespace, the host cannot ask for certificates."""
    stranger = [service("web", "stranger"), ingress("a", "a.org/old web", namespace="stranger")]
    hosts, _ = translated(
        *(stranger if has_stranger else ()),
        ingress("i", "a.org/ web", auth_tls_secret="ca"),
        ingress("j", "a.org/sibling web"),
    )
    for port in ("80", "443"):
        rules = {rule.path.value: rule for rule in hosts[port, "a.org"].rules}
        assert rules["/sibling"].access == rules[""].access
        assert rules["/sibling"].HasField("access")
        assert not has_stranger or not rules["/old"].HasField("access")


def test_client_certificates_cover_aliases_but_not_the_hosts_of_a_default_backend():
    hosts, _ = translated(
        ingress("i", "a.org/ web", default="web", auth_tls_secret="ca", server_alias="b.org")
    )
    protected = {key for key, host in hosts.items() if host.tls.client_certificates.id}
    assert protected == {(port, name) for port in ("80", "443") for name in ("a.org", "b.org")}
    assert not hosts["443", ""].rules


@pytest.mark.parametrize(
    "annotations", [{"auth_tls_secret": "ca"}, {"ssl_passthrough": "true"}, {"ssl_ciphers": "ALL"}]
)
def test_a_younger_namespace_cannot_change_a_hosts_handshake(annotations):
    younger = ingress("j", "a.org/ web", namespace="stranger", **annotations)
    hosts, _ = translated(service("web", "stranger"), ingress("i", "a.org/old web"), younger)
    assert not hosts["443", "a.org"].tls.ByteSize()
    assert not hosts["443", "a.org"].HasField("stream")


@pytest.mark.parametrize(
    ("paths", "target", "warning"),
    [
        (["a.org/ web"], "web", ""),
        (["a.org/x other", "a.org/ web"], "web", 'all paths of a.org go to the Service "web"'),
        (["a.org/x web"], None, 'it has no backend for the path "/"'),
        (["/ web"], None, "passthrough needs a host name"),
    ],
)
def test_passthrough_goes_to_the_backend_of_the_root_path(paths, target, warning):
    hosts, problems = translated(ingress("i", *paths, ssl_passthrough="true"))
    services = [backend.service for host in hosts.values() for backend in host.stream.backends]
    assert services == ([target] if target else [])
    assert warning in problems if warning else not problems


@pytest.mark.parametrize(
    ("backend", "annotations", "passes_through"),
    [
        ("web", {"whitelist_source_range": "10.0.0.0/8"}, False),
        ("web", {"auth_type": "basic", "auth_secret": "missing"}, False),
        ("web", {"configuration_snippet": "return 403;"}, False),
        ("other", {"server_snippet": "location /secret { deny all; }"}, False),
        ("other", {"auth_tls_secret": "ca"}, False),
        ("other", {"whitelist_source_range": "10.0.0.0/8"}, True),
        ("web", {}, True),
    ],
)
def test_passthrough_does_not_bypass_the_protection_of_another_ingress(backend, annotations, passes_through):
    passthrough = ingress("i", "a.org/ web", ssl_passthrough="true")
    hosts, _ = translated(passthrough, ingress("j", f"a.org/admin {backend}", **annotations))
    assert hosts["443", "a.org"].HasField("stream") == passes_through


def test_each_source_that_loses_to_a_stream_has_a_conflict():
    key = HostKey("nodes/443", "a.org")
    table = RouteTable()
    sources = ["Gateway/a/g", "TLSRoute/b/old", "TLSRoute/c/new"]
    for created, source in enumerate(sources):
        stream = routes.Stream(source=source if "Route" in source else "")
        table.put(SourceRoutes(source, created, {key: HostPart(stream=stream)}))
    (change,) = table.take_changes(100)
    assert routes.Piece.FromString(change.encoded_entry).host.stream.source == "TLSRoute/b/old"
    assert [[it.winner for it in table.conflicts_of(each)] for each in sources] == [
        [],
        [],
        ["TLSRoute/b/old"],
    ]


@pytest.mark.parametrize(
    ("class_name", "name", "secret", "settings", "header"),
    [
        ("nginx", "a.org", "tls", {}, "max-age=31536000; includeSubDomains"),
        ("nginx", "a.org", "tls", {"hsts": "false"}, None),
        ("nginx", "a.org", "missing", {}, None),
        ("nginx", "a.localhost", "tls", {}, None),
        ("orchestra", "a.org", "tls", {}, None),
        (
            "orchestra",
            "a.org",
            "tls",
            {
                "hsts": "true",
                "hsts_max_age": "60",
                "hsts_include_subdomains": "false",
                "hsts_preload": "true",
            },
            "max-age=60; preload",
        ),
    ],
)
def test_hsts_is_sent_only_over_https_with_a_real_certificate(class_name, name, secret, settings, header):
    site = ingress("i", f"{name}/ web", tls={secret: [name]}, ssl_redirect="false")
    site.spec.ingressClassName = class_name
    hosts, _ = translated(global_settings(**settings), site)

    def values(port):
        return [each.value for rule in hosts[port, name].rules for each in rule.filters.response_headers.set]

    assert (values("443"), values("80")) == ([header] if header else [], [])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_bundle_is_read_in_any_encoding(encoding):
    text = f"# a comment\n{ROOT.certificate.decode() * 2}".replace("\n", "\r\n")
    assert certificates_in(text.encode(encoding)) == ROOT.certificate


def test_a_depth_changes_only_the_roots_and_never_loosens_them():
    strict = authority("strict", path_length=0)
    others = authority("middle", ROOT).certificate + Identity("CN=pinned").certificate
    limited = limit_depth(ROOT.certificate + strict.certificate + others, 2)
    assert limited.endswith(others)
    roots = x509.load_pem_x509_certificates(limited)[:2]
    lengths = [
        each.extensions.get_extension_for_class(x509.BasicConstraints).value.path_length for each in roots
    ]
    assert lengths == [2, 0]
    own = authority("server", names=["web"]).certificate
    assert limit_depth(own, 1, may_be_servers=True) == own
