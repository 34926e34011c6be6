"""Which backend gets a request, as with ingress-nginx and Traefik: paths, patterns, aliases and ports."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.features.ingress.model.route_revisions import unguard_rules
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.hosts import plan_host
from tests.unit.features.ingress.control.ingresses.translating import global_settings, translate_all
from tests.unit.features.ingress.control.leader import decide, ingress, service
from tests.unit.features.ingress.control.tls import pair, secret

SERVICES = [
    service(name, namespace) for name in ("one", "two", "three") for namespace in ("default", "other")
]
SECRET = secret("tls", *pair("a.org", "www.a.org", "alias.org"))
OWN = "ImplementationSpecific"


def of_class(name, made):
    made.spec.ingressClassName = name
    return made


def hosts_of(*objects):
    entries, problems = translate_all(*SERVICES, *objects)
    assert not problems
    return {
        (it.host.front, it.host.name, it.host.one_label): it.host for it in entries if it.HasField("host")
    }


def check(objects, expected):
    hosts = hosts_of(*objects)
    found = {url: decide(hosts, url if "://" in url else f"http://{url}") for url in expected}
    assert {
        url: each.removesuffix(":80") if isinstance(each, str) else each for url, each in found.items()
    } == expected


def test_the_longest_pattern_is_tried_first():
    paths = (
        "/api/v1 one",
        "/api/v[0-9]+/admin two",
        "/shop one",
        r"/.*\.(css|js)$ two",
        "/(?!private) three",
    )
    made = ingress(
        "i", *(f"a.org{each} {OWN}" for each in paths[:4]), f"b.org{paths[4]} {OWN}", use_regex="true"
    )
    expected = {
        "a.org/api/v1/admin": "two",
        "a.org/API/v1x": "one",
        "a.org/shop/a.css": "two",
        "a.org/x": 404,
    }
    check([made], expected | {"b.org/open": "three", "b.org/private/x": 404})


def test_of_two_patterns_of_equal_length_the_one_that_sorts_last_wins():
    check([ingress("i", f"a.org/.+ one {OWN}", f"a.org/a+ two {OWN}", use_regex="true")], {"a.org/a": "two"})


@pytest.mark.parametrize(("namespace", "sloppy"), [("default", "one"), ("other", 404)])
def test_patterns_spread_over_a_host_but_not_over_namespaces(namespace, sloppy):
    plain = ingress("plain", "a.org/app one", "a.org/dir/ one", "a.org/c( one", "b.org/app one")
    patterns = ingress("patterns", f"a.org/x/(.*) two {OWN}", namespace=namespace, rewrite_target="/$1")
    exact = {"a.org/app/1": "one", "a.org/dir": "one", "a.org/c(": "one", "b.org/APP": 404}
    check([plain, patterns], exact | {"a.org/APP": sloppy, "a.org/apple": sloppy})


def test_plain_paths_among_patterns_keep_all_their_requests():
    rewriting = ingress("i", f"a.org/a/ one {OWN}", "a.org/b//c one", rewrite_target="/")
    check(
        [rewriting, ingress("j", "a.org/$batch two")],
        {"a.org/a": "one", "a.org/b/c": "one", "a.org/$batch": "two"},
    )


def test_a_rewrite_to_the_same_path_makes_no_patterns():
    check([ingress("i", "a.org/ one", rewrite_target="/"), ingress("j", "a.org/a two")], {"a.org/ab": "one"})


@pytest.mark.parametrize(("name", "below"), [("orchestra", 404), ("nginx", "one")])
def test_an_exact_path_is_a_pattern_only_for_the_class_nginx(name, below):
    made = of_class(name, ingress("i", "a.org/a one Exact", use_regex="true"))
    check([made], {"a.org/a": "one", "a.org/a/b": below})


def test_a_path_of_the_controllers_own_type_is_a_text_prefix():
    made = ingress(
        "i", "a.org/ one", f"a.org/report two {OWN}", "a.org/report three", f"a.org/dir/ two {OWN}"
    )
    check([made], {"a.org/report-7": "two", "a.org/report/7": "three", "a.org/dir": 301, "a.org/dirs": "one"})
    check([made, ingress("j", f"a.org/dir three {OWN}")], {"a.org/dir": "three", "a.org/dir/": "two"})


@pytest.mark.parametrize(
    ("name", "without_slash"), [("orchestra", "two"), ("nginx", 301), ("traefik", "one")]
)
def test_a_prefix_with_a_final_slash(name, without_slash):
    made = of_class(name, ingress("i", "a.org/ one", "a.org/a/ two"))
    check([made], {"a.org/a": without_slash, "a.org/a/": "two", "a.org/a/b": "two"})


def test_traefik_ranks_by_the_length_of_its_rules():
    paths = ("a.org/ one", "a.org/app two", "a.org/app/x three Exact", "a.org/app/longer/x three Exact")
    made = of_class("traefik", ingress("i", *paths, tls={"tls": ["a.org"]}))
    check([made, SECRET], {"a.org/apple": "two", "a.org/app/x": "two", "a.org/app/longer/x": "three"})


@pytest.mark.parametrize(("name", "unmatched"), [("orchestra", "two"), ("nginx", 404)])
def test_only_the_class_nginx_keeps_a_host_from_less_specific_ones(name, unmatched):
    made = of_class(name, ingress("i", "x.a.org/a one"))
    made.spec.rules.add(host="y.a.org")
    solver = of_class(name, ingress("solver", "z.a.org/.well-known/acme-challenge/t three Exact"))
    expected = {"x.a.org/b": unmatched, "y.a.org/": unmatched, "z.a.org/": "two"}
    check([made, solver, ingress("all", "*.a.org/ two")], expected)
    check(
        [of_class(name, ingress("i", "a.org/a one", default="two"))], {"a.org/b": "two", "b.org/": unmatched}
    )


def test_a_redirect_needs_no_path():
    made = ingress("i", permanent_redirect="https://b.org")
    made.spec.rules.add(host="a.org")
    check([made], {"a.org/x": 301, "c.org/": 404})


def test_an_alias_serves_the_host_of_its_namespace_and_yields_to_a_real_host():
    main = ingress("main", "a.org/ one", server_alias="alias.org, *.b.org,real.org", tls={"tls": ["a.org"]})
    others = [ingress("admin", "a.org/admin two"), ingress("foreign", "a.org/x three", namespace="other")]
    expected = {"alias.org/admin": 308, "https://alias.org/admin": "two", "c.b.org/x": "one"}
    check([main, *others, ingress("real", "real.org/ three"), SECRET], expected | {"real.org/admin": "three"})


def test_an_alias_gets_the_protected_paths_of_an_ingress_that_also_has_it_as_a_host():
    admin = ingress("admin", "a.org/admin two", "b.org/x two", whitelist_source_range="10.0.0.0/8")
    check(
        [ingress("open", "a.org/ one", server_alias="b.org"), admin], {"b.org/admin": "two", "b.org/": "one"}
    )


@pytest.mark.parametrize("name", ["orchestra", "nginx"])
def test_the_shared_settings_of_plain_ingresses_are_those_that_parsing_gives(name):
    made = of_class(name, ingress("i", "a.org/a/ one", default="two", tls={"tls": ["a.org"]}))
    shared = hosts_of(made, SECRET)
    made.metadata.annotations["example.org/unknown"] = "true"
    assert hosts_of(made, SECRET) == shared


def test_the_www_name_redirects_directly_and_gets_the_certificate():
    made = ingress("i", "a.org/ one", from_to_www_redirect="true", tls={"tls": ["a.org"]})
    hosts = hosts_of(made, SECRET, global_settings(http_redirect_code="301"))
    assert hosts["nodes/443", "www.a.org", False].certificate == "default/tls"
    for front in ("nodes/80", "nodes/443"):
        assert hosts[front, "www.a.org", False].rules[0].redirect == routes.Redirect(status=301, host="a.org")


def test_the_global_settings_of_the_redirect_to_https():
    made = ingress("i", "a.org/ one", "a.org/hooks/x two", tls={"tls": ["a.org"]})
    plain = ingress("plain", "b.org/ one")
    check([made, SECRET, global_settings(ssl_redirect="false")], {"a.org/": "one"})
    forced = global_settings(
        force_ssl_redirect="true", http_redirect_code="307", no_tls_redirect_locations="/hooks"
    )
    opted_out = ingress("out", "c.org/ one", force_ssl_redirect="false")
    expected = {"a.org/": 307, "b.org/": 307, "a.org/hooks/x": "two", "c.org/": "one"}
    check([made, plain, opted_out, SECRET, forced], expected)


def test_a_port_is_also_found_by_its_target_port():
    web = service("web", targetPort={"intVal": 8080})
    web.spec.ports.add(name="admin", port=81, targetPort={"type": 1, "strVal": "console"})
    web.spec.ports.add(name="metrics", port=82, targetPort={"intVal": 80})
    made = ingress("i", "a.org/a web:8080", "a.org/b web:console", "a.org/c web:80")
    check([web, made], {"a.org/a": "web", "a.org/b": "web:81", "a.org/c": "web"})


NAMES = "rewrite-target permanent-redirect app-root upstream-vhost x-forwarded-prefix server-alias"
WORDS = [
    "https://",
    "a.org",
    "/",
    "$1",
    "$request_uri",
    "$",
    ":",
    "9" * 11,
    "\n",
    " ",
    '"',
    "%[",
    "é",
    "#",
    "\\",
    "?",
]


@given(st.sampled_from(NAMES.split()), st.lists(st.sampled_from(WORDS), max_size=5).map("".join))
def test_no_annotation_becomes_syntax_of_the_configuration(name, value):
    made = ingress("i", f"a.org/(x) one {OWN}", use_regex="true", **{name: value})
    for entry in translate_all(*SERVICES, made)[0]:
        plan = plan_host(unguard_rules(entry.host), routes.Front(name="nodes/80", port=80), {})
        assert not plan.refused
        for line in "".join(plan.snippets).splitlines():
            assert re.fullmatch(r"""  (http-request|acl|option) [^"'#]+""", line)
            assert not re.search(
                r"%\[(?!var\(txn\.|path|str\(\)|req\.fhdr\(x-forwarded-proto\))", line.replace("%%", "")
            )
