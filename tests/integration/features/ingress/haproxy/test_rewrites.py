"""Rewrites and redirects in a real HAProxy.

The expected values for annotations are those of nginx 1.22, except where that sends a broken URL: a path with
`..`, a `$request_uri` whose question mark is encoded, and a Location that ends at a line break.
"""

from orchestra.features.ingress.control.route_table.ranking import rank_rule, with_path_pattern
from orchestra.pb import routes_v1_pb2 as routes
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import Rig, host, rule
from tests.unit.features.ingress.control.leader import ingress, service


async def outcome(rig: Rig, name: str, target: str) -> str | int:
    """The target that the backend has got, the status and the Location of a redirect, or another status."""
    response = await rig.ask(name, target)
    if response.all("location"):
        return f"{response.status} {response.all('location')[0]}"
    return response.received.target if response.status == 200 else response.status


# Each has a path, annotations, and the outcome by the request's target.
CASES = [
    (
        "/item/(.*)",
        {"rewrite_target": "/show?id=$1"},
        {"/item/7": "/show?id=7", "/item/a+b%26?c=1": "/show?id=a%2Bb%26&c=1"},
    ),
    (
        "/item/(.*)",
        {"rewrite_target": "/$1?"},
        {"/ITEM//a%20b?c=1": "/a%20b", "/%69tem/a%20b": "/a%20b", "/item/": "/"},
    ),
    ("/a(.*)", {"rewrite_target": "/b/$1?x"}, {"/a..": 400}),
    ("/old", {"rewrite_target": "/new"}, {"/older/x?c=1": "/new?c=1"}),
    ("/", {"rewrite_target": "/$host$request_uri"}, {"/a?c=1": "/HOST/a?c=1"}),
    (
        "/(.*)",
        {"rewrite_target": "https://b.org/$1"},
        {"/a?c=1": "302 https://b.org/a?c=1", "/": "302 https://b.org/"},
    ),
    ("/(?!private)(?<rest>.*+)", {"rewrite_target": "/v/$1"}, {"/open": "/v/open", "/private": 404}),
    ("/dir/", {}, {"/dir?c=1": "301 http://HOST/dir/?c=1", "/dir/x": "/dir/x"}),
    ("/dir/", {"relative_redirects": "true"}, {"/dir?c=1": "301 /dir/?c=1", "/dir": "301 /dir/"}),
    (
        "/",
        {"permanent_redirect": "https://b.org/x?from=$host#top"},
        {"/a?c=1": "301 https://b.org/x?from=HOST#top"},
    ),
    ("/", {"permanent_redirect": "https://b.org"}, {"/a?c=1": "301 https://b.org"}),
    (
        "/",
        {"temporal_redirect": "https://b.org$request_uri", "temporal_redirect_code": "307"},
        {"/a?c=1": "307 https://b.org/a?c=1"},
    ),
    (
        "/u/(.*)",
        {"use_regex": "true", "permanent_redirect": "/$1"},
        {"/u/a%0D%0A": "301 http://HOST/a%0D%0A", "/u/b.org": "301 http://HOST/b.org"},
    ),
    ("/", {"app_root": "/ui/?tab=1"}, {"/?c=1": "302 http://HOST/ui/?tab=1", "/x": "/x"}),
    ("/", {"force_ssl_redirect": "true", "preserve_trailing_slash": "false"}, {"/a/": "308 https://HOST/a"}),
]


async def test_annotations(rig: Rig) -> None:
    await rig.services("web")
    ingresses = [
        ingress(f"i{index}", f"h{index}.org{path} web ImplementationSpecific", **annotations)
        for index, (path, annotations, _) in enumerate(CASES)
    ]
    headers = ingress(
        "headers",
        "headers.org/(a|b)/(.*) web ImplementationSpecific",
        rewrite_target="/$2",
        x_forwarded_prefix="/$1",
        upstream_vhost="$service_name.$namespace.svc:$service_port",
    )
    assert not await serve(rig, service("web"), headers, *ingresses)
    for index, (_, _, expected) in enumerate(CASES):
        name = f"h{index}.org"
        for target, wanted in expected.items():
            found = await outcome(rig, name, target)
            assert found == (wanted.replace("HOST", name) if isinstance(wanted, str) else wanted), CASES[
                index
            ]
    received = (await rig.ask("headers.org", "/b/c")).received
    assert (received.target, *received.all("x-forwarded-prefix")) == ("/c", "/b")
    assert received.all("host") == ["web.default.svc:80"]


async def test_rewrites_run_in_order_and_only_where_they_match(rig: Rig) -> None:
    await rig.services("web")
    rewrites = [
        routes.Rewrite(
            pattern="^/go/(.*)",
            replacement="https://b.org/${1}",
            redirect_status=308,
        ),
        routes.Rewrite(pattern="^/stop", replacement="/v1/stopped", is_last=True),
        routes.Rewrite(pattern="^/header", replacement="/${http_x_path}"),
        routes.Rewrite(pattern="^/old(/.*)", replacement="/v1${1}"),
        routes.Rewrite(pattern="/v([0-9])", replacement="/version-${1}", keeps_unmatched=True),
    ]
    assert not await rig.apply(host("a.org", rule("", "web", rewrites=rewrites)))
    expected = {
        "/go/a?c=1": "308 https://b.org/a?c=1",
        "/stop?c=1": "/v1/stopped?c=1",
        "/old/a?c=1": "/version-1/a?c=1",
        "/x/v2/a%2Fb/v3": "/x/version-2/a%2Fb/v3",
        "/v2": "/version-2",
        "/other//a": "/other//a",
        "/" + "a" * 9000: 414,
    }
    assert {target: await outcome(rig, "a.org", target) for target in expected} == expected
    assert (await rig.ask("a.org", "/header", [("x-path", "a HTTP/1.0")])).status == 400


async def test_no_request_gets_around_a_protected_pattern(rig: Rig) -> None:
    await rig.services("web")
    closed = {"use_regex": "true", "whitelist_source_range": "192.0.2.0/24"}
    own = "web ImplementationSpecific"
    problems = await serve(
        rig,
        service("web"),
        service("web", "other"),
        ingress("open", "a.org/ web", "b.org/ web"),
        ingress("closed", f"a.org/admin {own}", f"a.org/x(.*a)+b {own}", **closed),
        ingress("invalid", f"b.org/admin(?<=a+) {own}", **closed),
        ingress("later", rf"a.org/(.*)\.css {own}", namespace="other", rewrite_target="https://c.org/$1"),
    )
    assert [each.message for each in problems] == [
        "HAProxy rejects a rule: the pattern `(?i)(?:/admin(?<=a+))(?s:.*)` is invalid: "
        + problems[0].message.partition("invalid: ")[2]
    ]
    expected = {
        "/open": "/open",
        "/ADMIN/%0A": 403,
        "/admin/a.css": 403,
        "/open/a.css": "302 https://c.org/open/a",
        # PCRE gives up on this path before it finds the match.
        "/xab" + "a" * 60 + "cb": 403,
    }
    assert {target: await outcome(rig, "a.org", target) for target in expected} == expected
    assert [await outcome(rig, "b.org", target) for target in ("/admin", "/open")] == [500, "/open"]


async def test_a_later_namespace_serves_its_paths_but_not_the_sign_in_path(rig: Rig) -> None:
    await rig.services("web")
    await serve(
        rig,
        service("web"),
        ingress("app", "a.org/app web", auth_url="http://$host/oauth2/auth"),
        ingress("later", "a.org/ web", namespace="other", permanent_redirect="https://c.org"),
    )
    expected = {"/": "301 https://c.org", "/oauth2/x": "301 https://c.org", "/oauth2/auth": 503, "/app": 500}
    assert {target: await outcome(rig, "a.org", target) for target in expected} == expected


async def test_a_prefix_that_is_narrowed_to_a_pattern_is_still_replaced(rig: Rig):
    await rig.services("web")
    ranked = rank_rule(rule("/old/path", "web", filters={"path": {"prefix": "/new"}}))
    narrowed = routes.Host.FromString(with_path_pattern(ranked, "/old/path(?!/reserved)(/.*)?").encoded)
    await rig.apply(host("a.org", *narrowed.rules))
    assert [await outcome(rig, "a.org", f"/old/path/{each}") for each in ("x", "reserved")] == ["/new/x", 404]
