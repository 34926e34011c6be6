"""What an Ingress means. The cases of paths and hosts are those of Kubernetes' specification."""

import pytest

from orchestra.features.ingress.control.ingresses.translation import (
    PATHS_MAX,
    IngressDependencies,
    refuse_if_too_large,
    translate,
)
from orchestra.features.ingress.control.route_table import RouteTable
from orchestra.features.ingress.control.tls_secrets import check_tls_secret
from orchestra.features.ingress.model.path_patterns import literal_prefix
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.leader import decide, ingress, service
from tests.unit.features.ingress.control.test_route_table import drain
from tests.unit.features.ingress.control.tls import pair, secret

CERTIFICATES = {
    "good": check_tls_secret(secret("good", *pair("a.org", "*.b.org", "web.localhost"))),
    "": check_tls_secret(secret("fallback", *pair("*.home.org"))),
    "gone": "It is gone",
}
SERVICES = {name: service(name) for name in ("one", "two", "three", "four")}


def hosts_of(*ingresses, services=SERVICES):
    table = RouteTable()
    for index, each in enumerate(ingresses):
        each.metadata.creationTimestamp.seconds = index
        table.put(translate(each, IngressDependencies(services, CERTIFICATES)).routes)
    return {key: entry.host for key, entry in drain(table, {}).items() if entry.HasField("host")}


def answers(hosts, expected):
    return {url: decide(hosts, url if "://" in url else f"http://{url}") for url in expected} == expected


def only_rule(made, services=SERVICES):
    [rule] = hosts_of(made, services=services)["nodes/80", "a.org", False].rules
    return rule


def problems(made):
    return [": ".join(each) for each in translate(made, IngressDependencies(SERVICES, CERTIFICATES)).problems]


def test_paths():
    paths = [
        "a.org/foo one",
        "a.org/foo two Exact",
        "a.org/foo/bar/ three",
        "a.org/x/* four ImplementationSpecific",
    ]
    assert answers(
        hosts_of(ingress("i", *paths)),
        {
            "a.org/foo": "two:80",
            "a.org/foo/": "one:80",
            "a.org/foo/barbaz": "one:80",
            "a.org/foo/bar": "three:80",
            "https://a.org/foo/bar/baz": "three:80",
            "a.org/x/y": "four:80",
            "a.org/foobar": 404,
            "a.org/FOO": 404,
        },
    )


def test_a_wildcard_is_one_label():
    hosts = hosts_of(ingress("i", "*.b.org/ one", "x.b.org/ two:http"))
    assert answers(hosts, {"y.b.org/": "one:80", "x.b.org/": "two:80", "b.org/": 404, "z.y.b.org/": 404})


def test_a_default_backend_gets_what_no_rule_matches():
    with_rules = ingress("with", "a.org/a one", default="two")
    assert answers(hosts_of(with_rules), {"a.org/a": "one:80", "a.org/b": "two:80", "c.org/": "two:80"})
    hosts = hosts_of(with_rules, ingress("alone", default="three"), ingress("any", "/x four"))
    assert answers(hosts, {"a.org/b": "two:80", "c.org/": "three:80", "c.org/x": "four:80"})
    hosts = hosts_of(ingress("i", "a.org/a one", "/b three", default="two"))
    assert answers(hosts, {"a.org/b": "three:80", "a.org/c": "two:80"})


def test_http_redirects_where_https_has_a_certificate():
    hosts = ["a.org", "x.b.org", "web.localhost", "wrong.org", "gone.org", "x.home.org", "plain.org"]
    tls = {
        "good": ["a.org", "*.b.org", "web.localhost", "wrong.org"],
        "gone": ["gone.org"],
        "": ["x.home.org"],
    }
    made = ingress("i", *(f"{host}/ one" for host in hosts), tls=tls)
    served = hosts_of(made)
    assert [host for host in hosts if decide(served, f"http://{host}/") == 308] == [
        "a.org",
        "x.b.org",
        "x.home.org",
    ]
    assert {decide(served, f"https://{host}/") for host in hosts} == {"one:80"}
    assert [served["nodes/443", host, False].certificate for host in hosts[:5]] == ["default/good"] * 4 + [""]
    assert problems(made) == [
        'InvalidCertificate: The certificate of the Secret "good" is not valid for wrong.org',
        "InvalidCertificate: It is gone. HTTPS uses the default certificate",
    ]


def test_a_secret_without_hosts_is_for_those_that_it_covers():
    served = hosts_of(ingress("i", "a.org/ one", "c.org/ one", tls={"good": []}))
    assert answers(served, {"a.org/": 308, "c.org/": "one:80"})


def test_the_redirect_can_be_turned_off_and_forced():
    assert only_rule(ingress("i", "a.org/ one", tls={"good": ["a.org"]}, ssl_redirect="false")).backends
    assert only_rule(ingress("i", "a.org/x one", force_ssl_redirect="true")).redirect.scheme == "https"


def test_acme_challenges_are_not_redirected():
    secured, token = ingress("i", "a.org/ one", tls={"good": ["a.org"]}), "a.org/.well-known/acme-challenge/t"
    assert answers(hosts_of(secured), {token: "one:80", "a.org/.well-known/other": 308})
    for path in ("/.well-known", "/.well-known/acme-challenge", "/.well-known/acme-challenge/t"):
        solver = ingress("solver", f"a.org{path} two", tls={"good": ["a.org"]})
        assert answers(hosts_of(secured, solver), {token: "two:80"})


@pytest.mark.parametrize(
    ("app_protocol", "annotated", "protocol", "is_grpc"),
    [
        ("kubernetes.io/ws", "", "HTTP", False),
        ("kubernetes.io/h2c", "", "H2C", False),
        ("kubernetes.io/wss", "", "HTTPS", False),
        ("grpc", "", "H2C", True),
        ("https", "HTTP", "HTTP", False),
        ("http", "grpcs", "HTTPS", True),
    ],
)
def test_protocols(app_protocol, annotated, protocol, is_grpc):
    services = {"one": service("one", appProtocol=app_protocol)}
    rule = only_rule(ingress("i", "a.org/ one", backend_protocol=annotated), services)
    assert (routes.Backend.Protocol.Name(rule.backends[0].protocol), rule.grpc) == (protocol, is_grpc)


def test_a_missing_backend_keeps_its_path():
    made = ingress("i", "a.org/ one", "a.org/a none", "a.org/b one:web", "a.org/c one:81", "a.org/d one")
    backend = made.spec.rules[4].ingressRuleValue.http.paths[0].backend
    backend.ClearField("service")
    backend.resource.kind, backend.resource.name = "Bucket", "icons"
    assert answers(
        hosts_of(made), {"a.org/a": "none:80", "a.org/b": 503, "a.org/c": "one:81", "a.org/d": 503}
    )
    assert problems(made) == [
        'BackendNotFound: The Service "none" does not exist in the namespace "default"',
        'BackendNotFound: The Service "one" has no TCP port web: it has 80 (http)',
        'BackendNotFound: The Service "one" has no TCP port 81: it has 80 (http)',
        'UnsupportedBackend: The backend Bucket "icons" is not a Service',
    ]


def test_an_external_name_needs_to_list_no_port():
    outside = core.Service(spec={"type": "ExternalName", "externalName": "nas.lan"})
    found = translate(ingress("i", "a.org/ nas:5000"), IngressDependencies({"nas": outside}, {}))
    assert (found.problems, len(found.routes.hosts)) == ([], 2)


def test_rewrites():
    made = ingress("i", "a.org/api(/|$)(.*) one ImplementationSpecific", rewrite_target="/$2")
    assert only_rule(made).filters.path.template == "/$2"
    hosts = hosts_of(ingress("root", "a.org/ two"), made)
    assert answers(hosts, {"a.org/api": "one:80", "a.org/API/x": "one:80", "a.org/apis": "two:80"})
    assert only_rule(ingress("i", "a.org/app one", rewrite_target="/")).filters.path.whole == "/"
    assert not only_rule(ingress("i", "a.org/ one", rewrite_target="/")).HasField("filters")


@pytest.mark.parametrize(
    "path", ["/a(", "/(?R)", "/a)|(b", "/(a{999}){999}", "/" + r"\pL{500}" * 9, "/a\x00"]
)
def test_a_bad_path_fails_alone_and_does_not_fall_through(path):
    made = ingress("i", f"a.org{path} one ImplementationSpecific", "a.org/b two Exact", use_regex="true")
    hosts = hosts_of(made, ingress("root", "a.org/ root"))
    assert answers(hosts, {"a.org/b": "two:80", "a.org/a": 503})
    assert [each.partition(":")[0] for each in problems(made)] == ["InvalidPath"]


def test_redirects_and_time_outs():
    rule = only_rule(
        ingress(
            "i", "a.org/ none", permanent_redirect="https://b.org$request_uri", permanent_redirect_code="308"
        )
    )
    assert rule.redirect == routes.Redirect(status=308, scheme="https", host="b.org")
    rule = only_rule(ingress("i", "a.org/ one", temporal_redirect="http://b.org:81/x"))
    assert rule.redirect == routes.Redirect(status=302, location="http://b.org:81/x")
    hosts = hosts_of(ingress("i", "a.org/ one", app_root="/ui", from_to_www_redirect="true"))
    assert answers(hosts, {"a.org/": 302, "a.org/ui": "one:80", "www.a.org/x": 308})
    made = ingress(
        "i", "a.org/ one", proxy_read_timeout="3600", proxy_send_timeout="60s", proxy_body_size="0"
    )
    assert (only_rule(made).timeout_ms, problems(made)) == (3_600_000, [])


@pytest.mark.parametrize(
    "key",
    [
        "haproxy.org/backend-config-snippet",
        "ingress.kubernetes.io/auth-header-field",
        "nginx.org/location-snippets",
        "nginx.org/basic-auth-secret",
        "haproxy.org/allow-list",
        "konghq.com/plugins",
    ],
)
def test_a_protection_that_is_not_enforced_closes_its_paths(key):
    admin = ingress("admin", "a.org/admin one", default="one")
    admin.metadata.annotations[key] = "10.0.0.0/8"
    hosts = hosts_of(ingress("open", "a.org/ one"), admin)
    assert answers(
        hosts, {"a.org/": "one:80", "a.org/admin": 503, "https://a.org/admin/x": 503, "b.org/": 503}
    )
    assert problems(admin)[0].startswith(f"Refused: Orchestra cannot enforce the annotation {key},")


def test_a_protected_path_is_closed_also_if_its_pattern_is_invalid():
    admin = ingress("admin", "a.org/admin(?R) one", use_regex="true", auth_type="basic")
    assert answers(
        hosts_of(ingress("open", "a.org/ one"), admin), {"a.org/admin/x": 503, "a.org/x": "one:80"}
    )


def test_other_annotations_get_a_warning():
    made = ingress(
        "i",
        "a.org/ one",
        server_snippets="x",
        made_up="true",
        ssl_redirect="no",
        enable_modsecurity="false",
        whitelist_source_range="0.0.0.0/0, ::/0",
    )
    made.metadata.annotations["cert-manager.io/issuer"] = "x"
    assert only_rule(made).backends
    assert [each.replace("nginx.ingress.kubernetes.io/", "") for each in problems(made)] == [
        'IgnoredAnnotation: Orchestra ignores the annotation ssl-redirect, which has to be "true" or "false"',
        "IgnoredAnnotation: Orchestra ignores the annotation made-up",
    ]


def test_a_canary_takes_no_path():
    assert answers(
        hosts_of(ingress("new", "a.org/ two", canary="true"), ingress("i", "a.org/ one")),
        {"a.org/": "one:80"},
    )


def test_an_ingress_over_the_limit_is_refused():
    made = ingress("i", *(f"a.org/{index} one" for index in range(PATHS_MAX)))
    assert refuse_if_too_large(made) is None
    made.spec.rules.add(host="b.org")
    assert refuse_if_too_large(made).is_refused


@pytest.mark.parametrize(
    ("pattern", "prefix"),
    [
        ("/api/v(", "/api/v"),
        ("(?i)(?:/api(/|$)(.*)).*", "/api"),
        ("^/files?/x", "/file"),
        (r"/a[|(]\|b", "/a"),
        ("/a|/b", ""),
        ("(?:/a(x)|/b).*", ""),
        ("(?:/a)?/b", ""),
        (r"/a\Q(\E|/b", ""),
        ("/a[[:alpha:](]|/b", ""),
    ],
)
def test_the_literal_prefix_of_a_pattern_covers_all_its_matches(pattern, prefix):
    assert literal_prefix(pattern) == prefix


@pytest.mark.parametrize("bad", ["/(", "/x|(", "/a?("])
@pytest.mark.parametrize("host", ["a.org", ""])
def test_a_bad_pattern_hides_no_rule_of_another_namespace(bad, host):
    broken = ingress("i", f"{host}{bad} one ImplementationSpecific", use_regex="true")
    assert answers(hosts_of(broken, ingress("own", f"{host}/ one")), {"a.org/": 503})
    for other in (
        ingress("root", f"{host}/ two", namespace="other"),
        ingress("root", f"{host}/.* two ImplementationSpecific", namespace="other", use_regex="true"),
        ingress("root", f"{host}/only one", namespace="other", default="two"),
    ):
        assert answers(hosts_of(broken, other), {"a.org/": "two:80", "a.org/x": "two:80"})


def test_a_bad_pattern_has_the_precedence_of_a_valid_one():
    paths = ("/api/(v1)/( one", "/api/.* two", "/api/(v2|v3|v4)/x one")
    broken = ingress("i", *(f"a.org{each} ImplementationSpecific" for each in paths), use_regex="true")
    hosts = hosts_of(broken, ingress("root", "a.org/ two", namespace="other"))
    assert answers(hosts, {"a.org/api/v1/": 503, "a.org/api/v2/x": "one:80", "a.org/": "two:80"})
