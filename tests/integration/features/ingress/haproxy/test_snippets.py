"""ingress-nginx's snippets and custom headers, in a real HAProxy and beside a real nginx."""

import contextlib
from pathlib import Path
from pprint import pformat

import pytest
import yaml

from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from scripts.installer.programs import NGINX_HEADERS_MORE
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import EXACT, host, read_message, rule
from tests.integration.features.ingress.haproxy.snippet_peer import differences
from tests.needs import require
from tests.unit.features.ingress.control.ingresses.translating import global_settings
from tests.unit.features.ingress.control.leader import ingress, service


async def test_snippets_act_as_in_nginx(rig, tmp_path):
    require("nginx", NGINX_HEADERS_MORE)
    cases = yaml.safe_load(Path(__file__).with_name("snippet_cases.yaml").read_text())
    found = await differences(rig, tmp_path, cases)
    assert not found, pformat(found, width=200)


async def test_a_server_snippet_affects_only_its_own_namespace(rig):
    await rig.services("web")
    snippet = """
        more_set_headers "X-Tenant: 1";
        set $admit 1;
        rewrite ^/mine/detour /admin last;
        if ($arg_stop) { return 410; }
        location ~ secret { return 200 tenant; }"""
    guard = 'set $admit "${admit}"; if ($admit != 1) { return 401; }'
    problems = await serve(
        rig,
        service("web"),
        service("web", namespace="tenant"),
        # A path that came later than the protected one would get no requests at all.
        ingress("other", "a.org/mine web", "b.org/mine web", namespace="tenant", server_snippet=snippet),
        ingress("app", "a.org/ web", server_snippet="location /admin { deny all; }"),
        ingress("any", "/ web", configuration_snippet=guard),
    )
    assert problems == []
    response = await rig.ask("a.org", "/secret?stop=1")
    assert (response.served_by, response.all("x-tenant")) == ("web", [])
    assert (await rig.ask("a.org", "/mine/secret")).body == b"tenant"
    assert (await rig.ask("a.org", "/mine?stop=1")).status == 410
    assert (await rig.ask("a.org", "/admin")).status == 403
    assert (await rig.ask("a.org", "/mine/detour")).status == 404
    # This request passes the tenant's script first, and must not keep its variables.
    assert (await rig.ask("b.org", "/unmatched")).status == 401


async def test_a_snippet_that_cannot_run_closes_its_paths(rig):
    await rig.services("web")
    problems = await serve(
        rig,
        service("web"),
        ingress("refused", "a.org/one web", server_snippet="deny 10.0.0.1; sub_filter a b;"),
        ingress("sibling", "a.org/two web", "b.org/two web", "c.org/two web"),
        ingress("harmless", "b.org/one web", server_snippet="sub_filter a b;"),
        # Only PCRE rejects a lookbehind of unlimited length.
        ingress("rejected", "c.org/one web", server_snippet="location ~ (?<=a+)b { deny all; }"),
        ingress("slow", "d.org/ web", server_snippet='if ($uri ~ "^/(a+)+\\d|!$") { return 403; }'),
    )
    assert [each.reason for each in problems] == ["Refused", "Refused", "RefusedByProxy"]
    assert "the pattern `(?<=a+)b` is invalid" in problems[-1].message
    answers = [(await rig.ask(host, "/two")).served_by for host in ("a.org", "b.org", "c.org", "d.org")]
    assert answers == [503, "web", 500, "web"]
    assert (await rig.ask("d.org", "/a!")).status == 403
    assert (await rig.ask("d.org", f"/{'a' * 40}!")).status == 500


async def test_texts_and_requests_stay_data(rig):
    await rig.services("web")
    snippet = r"""
        set $text "a\r\nX-Injected: 1 %[src] \"),lua.x( # }";
        proxy_set_header X-Text $text;
        add_header X-Text $text;
        if ($arg_go) { return 302 /$text$uri; }
        if ($arg_close) { return 444; }
        rewrite ^/open(.*) $1 redirect;
        rewrite ^/dots(.*) /a/$1 break;
        rewrite ^/(header) /$http_x_in?$text$http_x_in? break;"""
    assert await serve(rig, service("web"), ingress("i", "a.org/ web", configuration_snippet=snippet)) == []
    response = await rig.ask("a.org", "/header", [("X-In", "a b?#%zz%00")])
    escaped = 'a%0D%0AX-Injected: 1 %[src] "),lua.x( # }'
    assert response.all("x-text") == response.received.all("x-text") == [escaped]
    path, query = response.received.line.removeprefix("GET ").removesuffix(" HTTP/1.1").split("?", 1)
    assert path == "/a%20b%3F%23%25zz%2500"
    assert " " not in query
    response = await rig.ask("a.org", "/%0d%0aX-Injected:%201?go=1")
    assert (response.status, response.all("x-injected")) == (302, [])
    assert (await rig.ask("a.org", "/open/%2Fother.org")).all("location") == ["http://a.org/other.org"]
    assert (await rig.ask("a.org", "/dots../b")).status == 400
    with pytest.raises((EOFError, ConnectionError)):
        await rig.ask("a.org", "/?close=1")


async def test_snippets_work_together_with_annotations(rig):
    await rig.services("web", "auth")
    users = core.Secret(metadata={"namespace": "default", "name": "users"}, data={"auth": b"a:{PLAIN}b"})
    problems = await serve(
        rig,
        service("web"),
        service("auth"),
        users,
        ingress(
            "open", "a.org/ web", server_snippet="rewrite ^/detour /admin last; rewrite ^/v0(.*) /api$1?v=0;"
        ),
        ingress("admin", "a.org/admin web", auth_type="basic", auth_secret="users"),
        ingress(
            "api",
            "a.org/api/(.*) web ImplementationSpecific",
            rewrite_target="/v1/$1?from=api",
            configuration_snippet="rewrite ^/api/raw/(.*) /$1 break;",
        ),
        ingress(
            "external",
            "b.org/ web",
            auth_url="http://auth.default.svc.cluster.local/check",
            configuration_snippet="""
                proxy_set_header Authorization "Bearer $token";
                auth_request_set $token $upstream_http_served_by;
                auth_request_set $absent $upstream_http_x_absent;
                proxy_set_header X-User $absent;""",
        ),
        ingress(
            "either",
            "c.org/ web",
            auth_type="basic",
            auth_secret="users",
            satisfy="any",
            configuration_snippet="allow 127.0.0.1; deny all;",
        ),
    )
    assert problems == []
    assert (await rig.ask("a.org", "/detour")).status == 401
    assert (await rig.ask("a.org", "/v0/x?y")).received.target == "/v1/x?from=api&v=0&y"
    assert (await rig.ask("a.org", "/api/raw/x?y")).received.target == "/x?y"
    received = (await rig.ask("b.org", "/", [("X-User", "forged")])).received
    assert (received.all("authorization"), received.all("x-user")) == (["Bearer auth"], [])
    assert (await rig.ask("c.org")).served_by == "web"


async def test_headers_from_config_maps(rig):
    def config_map(namespace, name, data):
        return core.ConfigMap(metadata={"namespace": namespace, "name": name}, data=data)

    await rig.services("web")
    problems = await serve(
        rig,
        service("web"),
        global_settings(
            add_headers="responses",
            proxy_set_headers="kube-system/requests",
            location_snippet="more_set_headers 'X-Location: global';",
            server_snippet="location /metrics { deny all; }",
        ),
        config_map("kube-system", "responses", {"X-A": "global", "X-B": "global", "X-C": "$request_method"}),
        config_map("kube-system", "requests", {"X-Url": "$scheme://$host$request_uri", "X-Gone": ""}),
        config_map("default", "custom", {"X-A": "costs $5 or $host", "old": ""}),
        ingress(
            "i", "a.org/ web", custom_headers="default/custom", server_snippet="more_set_headers 'X-B: own';"
        ),
    )
    assert problems == []
    response = await rig.ask("a.org", "/a?b", [("X-Gone", "1")])
    headers = [response.all(name) for name in ("x-a", "x-b", "x-c", "x-location", "old")]
    assert headers == [["costs $5 or $host"], ["own"], ["GET"], ["global"], []]
    assert (response.received.all("x-url"), response.received.all("x-gone")) == (["http://a.org/a?b"], [])
    assert (await rig.ask("a.org", "/metrics")).status == 403


async def test_the_default_backend_keeps_its_server_snippet_at_another_namespaces_host(rig):
    await rig.services("web")
    await serve(
        rig,
        *(service("web", namespace=name) for name in ("default", "one", "two")),
        ingress("default", default="web", server_snippet="location /admin { deny all; }"),
        ingress("exact", "x.a.org/x web", namespace="one"),
        ingress("wildcard", "*.a.org/y web", namespace="two"),
    )
    assert [(await rig.ask("x.a.org", path)).served_by for path in ("/", "/admin")] == ["web", 403]


async def test_a_repeated_header_cannot_hide_from_a_condition(rig):
    await rig.services("web")
    snippet = 'if ($http_x_in ~ bad) { return 403 "[$http_x_in]"; }'
    made = (
        ingress("a", "a.org/ web", server_snippet=snippet),
        ingress("b", "b.org/ web", configuration_snippet=snippet),
    )
    assert await serve(rig, service("web"), *made) == []
    headers = [("X-In", "bad, 1"), ("Y-X-In", "other"), ("Y", "x-in: other"), ("x-in", "good")]
    for name in ("a.org", "b.org"):
        assert (await rig.ask(name, "/", headers)).body == b"[bad, 1, good]"


async def test_clearing_input_headers_removes_only_those_of_the_client(rig):
    await rig.services("web", "auth")
    made = ingress(
        "i",
        "a.org/ web",
        auth_url="http://auth.default.svc.cluster.local/check",
        auth_response_headers="Served-By",
        configuration_snippet="more_clear_input_headers 'Served-*' 'X-Forwarded-*' X-Real-IP;",
    )
    assert await serve(rig, service("web"), service("auth"), made) == []
    names = ("served-by", "served-to", "x-forwarded-user", "x-forwarded-proto", "x-real-ip")
    received = (await rig.ask("a.org", "/", [(name, "forged") for name in names])).received
    assert [received.all(name) for name in names] == [["auth"], [], [], ["http"], ["127.0.0.1"]]


async def test_gzip_overrides_the_global_setting(rig):
    async def respond(reader, writer):
        with contextlib.closing(writer):
            head = f"content-type: text{(await read_message(reader)).target}\r\ncontent-length: 300"
            writer.write(f"HTTP/1.1 200 OK\r\nconnection: close\r\n{head}\r\n\r\n{'a' * 300}".encode())

    async def compressed_types(name):
        headers = [("accept-encoding", "gzip")]
        responses = {kind: await rig.ask(name, f"/{kind}", headers) for kind in ("html", "css", "csv")}
        return [kind for kind, response in responses.items() if response.all("content-encoding")]

    await rig.custom_endpoint("web", respond)
    made = (
        service("web"),
        ingress("on", "on.org/ web", configuration_snippet="gzip on; gzip_types text/csv;"),
        ingress("off", "off.org/ web", server_snippet="gzip on;", configuration_snippet="gzip off;"),
    )
    for use_gzip in ("false", "true"):
        assert await serve(rig, *made, global_settings(use_gzip=use_gzip)) == []
        assert [await compressed_types(name) for name in ("on.org", "off.org")] == [["html", "csv"], []]


async def test_a_server_snippet_beside_a_route_with_the_most_conditions(rig):
    await rig.services("web", "other")
    names = [f"n{number}" for number in range(16)]
    matches = [routes.Match(type=EXACT, name=name, value="v") for name in names]
    route = rule(
        "/b", "other", source="HTTPRoute/b/r", method="GET", headers=matches, query_parameters=matches
    )
    rewrite = {"steps": [{"assignment": {"variable": "uri", "value": "/b"}}]}
    script = routes.HostScript(source="Ingress/default/web", script=rewrite)
    assert await rig.apply(host("a.org", route, rule("", "web"), scripts=[script])) == {}
    headers = [(name, "v") for name in names]
    query = "&".join(f"{name}=v" for name in names)
    assert (await rig.ask("a.org", f"/b?{query}", headers)).served_by == "other"
    # The snippet may not rewrite a request into the route of another namespace.
    assert (await rig.ask("a.org", f"/a?{query}", headers)).served_by == 404
    for fewer in (headers[1:], headers[:-1]):
        assert (await rig.ask("a.org", f"/a?{query}", fewer)).received.target == f"/b?{query}"
