"""The translation of snippets, and its messages for a refusal. The effects are tested with HAProxy."""

import pytest

from orchestra.features.ingress.model.annotations.parsing import parse_ingress_settings
from orchestra.features.ingress.model.annotations.snippets.syntax import Directive, parse_snippet
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.hosts import plan_host
from tests.unit.features.ingress.control.ingresses.translating import Objects, global_settings
from tests.unit.features.ingress.control.leader import ingress, service

AUTH_URL = "http://auth.default.svc.cluster.local/"


def settings_of(*objects, **annotations):
    return parse_ingress_settings(
        ingress("i", "a.org/ web", **annotations), Objects(service("auth"), *objects)
    )


# Any annotation of ingress-nginx turns on its spelling of headers, so these settings are not the defaults.
WITHOUT_EFFECT = settings_of(use_regex="false")


def test_words_are_split_as_nginx_does():
    text = '\ufeff# a;\r\na b#c \'d "e\' "f\\"\\n\\." ${g}h\\;i ";" ;\r\nif ($a = "b"){j "k\nl";m;}'
    assert parse_snippet(text) == [
        Directive("a", ["b#c", 'd "e', 'f"\n\\.', "${g}h\\;i", ";"], 2),
        Directive("if", ["($a", "=", "b", ")"], 3, [Directive("j", ["k\nl"], 3), Directive("m", [], 4)]),
    ]


@pytest.mark.parametrize(
    ("snippet", "message"),
    [
        (
            "\n\nexpires 1d;\nsub_filter a b;",
            "line 4 (sub_filter): Orchestra has no translation for this dire",
        ),
        ("error_page 404 /a;", "custom-http-errors"),
        ("proxy_ssl_verify on;", "proxy-ssl-"),
        ("location /a {\n proxy_pass http://b; }", "line 2 (proxy_pass): "),
        ("access_by_lua_block { a = '}\" }", "line 1 (access_by_lua_block): The proxy runs no Lua"),
        ("add_header A b\nadd_header C d;", "line 1 (add_header): It has to be written as"),
        ("access_log off\ndeny all;", "line 1 (access_log): A semicolon is missing"),
        ("gzip_types text/css\ndeny all;", "line 1 (gzip_types): It needs media types"),
        ("deny all", "line 1 (deny): A semicolon is missing"),
        ("location /a {\ndeny all;", 'line 1 (location): A closing "}" is missing'),
        ("\n}", 'line 2: There is an unexpected "}"'),
        ("return 200 'a;", "A closing quote is missing"),
        ("a{" * 9, "nested too deeply"),
        ("break;" * 501, "at most 500 directives"),
        ("break;" * 201, "may have 200 conditions"),
        ("".join(f"set $v{number} a;" for number in range(33)), "may define 32 variables"),
        ("#" * 40_000, "at most 32768 characters"),
        ("deny example.org;", "has to be an IP address"),
        ("if (-f $uri) { break; }", "no files to test"),
        ("if ($uri == a) { break; }", "The condition has to be"),
        ("if ($uri) { deny all; }", "(deny): nginx does not allow this directive in an `if`"),
        ("location ~ a)( { }", "The regular expression is invalid"),
        ("location ~ (*ACCEPT) { }", "The regular expression is invalid"),
        ("location /a { rewrite a /b last; }", "Use the flag `break`"),
        ("location /a { location /a/b { } }", "A nested location"),
        ("return 302 /$1;", "No regular expression of this snippet defines $1"),
        ("return 302 $geoip_country_code;", "no variable $geoip_country_code"),
        ("set $proxy_upstream_name other;", "cannot be set"),
        ("set $host other;", "cannot be set"),
        ('return 302 "/a\\r\\nb: c";', "line break"),
        ("more_clear_headers 'Content-*';", "content-length itself"),
        ("more_set_input_headers 'X-Orchestra-Hop: 1';", "are the proxy's own"),
        ("more_clear_input_headers 'X-*';", "are the proxy's own"),
        ("add_header Transfer-Encoding chunked;", "transfer-encoding itself"),
        (f"add_header A {'b' * 3000};" * 2, "5000 bytes of headers"),
    ],
    ids=lambda text: text[:20],
)
def test_a_refusal_names_the_annotation_and_the_line(snippet, message):
    (refusal,) = settings_of(server_snippet=snippet).refusals
    assert refusal.startswith(
        "Orchestra cannot translate the annotation nginx.ingress.kubernetes.io/server-snip"
    )
    assert message in refusal


def test_a_snippet_without_effect_leaves_a_plain_route():
    snippet = """
        proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_cache_bypass $http_upgrade;
        proxy_set_header Connection $connection_upgrade; access_log off; proxy_ssl_verify off;
        more_set_headers "Connection : close"; proxy_hide_header Upgrade; more_clear_input_headers Host;"""
    assert settings_of(configuration_snippet=snippet, server_snippet="server_tokens off;") == WITHOUT_EFFECT


def test_limits_mean_what_their_annotations_mean():
    snippet = "client_max_body_size 5m; proxy_read_timeout 2m; proxy_connect_timeout 500ms;"
    expected = settings_of(proxy_body_size="5m", proxy_read_timeout="120", proxy_connect_timeout="1")
    assert expected.rule.timeout_ms == 120_000
    assert settings_of(configuration_snippet=snippet, proxy_read_timeout="1") == expected
    assert settings_of(server_snippet=snippet) == expected
    assert settings_of(server_snippet=snippet, proxy_read_timeout="1").rule.timeout_ms == 1000


def test_an_auth_snippet_sets_headers():
    snippet = "proxy_set_header X-Forwarded-Host $http_host;"
    header = settings_of(auth_url=AUTH_URL, auth_snippet=snippet).rule.access.external.set_headers[-1]
    assert (header.name, header.value) == ("X-Forwarded-Host", "${http_host}")
    assert settings_of(auth_snippet=snippet) == WITHOUT_EFFECT
    (refusal,) = settings_of(auth_url=AUTH_URL, auth_snippet="if ($uri = /a) { return 200; }").refusals
    assert "line 1 (if)" in refusal


@pytest.mark.parametrize(
    ("data", "annotations", "message"),
    [
        (
            {"allow_snippet_annotations": "false"},
            {"server_snippet": "gzip on;"},
            "is forbidden by the setting",
        ),
        ({"annotation_value_word_blocklist": "a,zip"}, {"server_snippet": "gzip on;"}, 'contains "zip"'),
        ({"http_snippet": "map $a $b { }"}, {}, "the setting http-snippet in the ConfigMap"),
        ({}, {"server_snippets": "deny all;"}, "Rename it to server-snippet"),
        ({}, {"stream_snippet": "server { }"}, "TCPRoute"),
        ({}, {"custom_headers": "missing"}, "does not exist"),
        ({}, {"custom_headers": "other/headers"}, "another namespace"),
        ({"global_allowed_response_headers": "x-a"}, {"custom_headers": "headers"}, "has the header X-B."),
    ],
)
def test_other_refusals(data, annotations, message):
    headers = core.ConfigMap(
        metadata={"namespace": "default", "name": "headers"}, data={"X-A": "1", "X-B": "2"}
    )
    (refusal,) = settings_of(global_settings(**data), headers, **annotations).refusals
    assert message in refusal


def test_passthrough_is_refused_only_with_a_snippet_that_could_refuse_a_request():
    assert settings_of(ssl_passthrough="true", configuration_snippet="add_header A b;").refusals == []
    for annotations in ({"server_snippet": "deny all;"}, {"configuration_snippet": "return 403;"}):
        assert "only source ranges" in settings_of(ssl_passthrough="true", **annotations).refusals[0]


def test_copies_of_an_annotation_for_other_controllers_cause_no_warning():
    made = ingress("i", "a.org/ web", proxy_read_timeout="600", backend_protocol="HTTPS")
    made.metadata.annotations.update(
        {
            "ingress.kubernetes.io/ssl-redirect": "true",
            "kubernetes.io/ingress.provider": "nginx",
            "nginx.org/proxy-read-timeout": "600s",
            "nginx.org/ssl-services": "web",
            "nginx.org/websocket-services": "web",
            "nginx.org/client-max-body-size": "0",
            "haproxy.org/path-rewrite": "/",
            "haproxy.org/whitelist": "10.0.0.0/8",
        }
    )
    settings = parse_ingress_settings(made, Objects())
    assert settings.warnings == ["Orchestra ignores the annotation haproxy.org/path-rewrite"]
    assert "haproxy.org/whitelist" in settings.refusals[0]


def test_directives_for_the_backends_response():
    snippet = 'proxy_cookie_path / "/; Secure"; proxy_pass_header server;'
    made = ingress("i", "a.org/ web", configuration_snippet=snippet)
    made.spec.ingressClassName = "nginx"
    transport = parse_ingress_settings(made, Objects()).rule.transport
    assert transport.cookie_path.replacement == "/; Secure"
    assert transport.hidden_headers
    assert "Server" not in transport.hidden_headers
    (refusal,) = settings_of(server_snippet="\nclient_max_body_size big;").refusals
    assert (
        "line 2 (client_max_body_size): As in the annotation proxy-body-size, the value has to be a"
        in refusal
    )


def test_a_refused_redirect_for_signing_in_closes_the_host():
    settings = settings_of(server_snippet="if ($ssl_client_verify != SUCCESS) { return 302 /login; }")
    assert settings.host_scripts[0].script.steps[0].response.status == 503


@pytest.mark.parametrize(
    ("line", "message"),
    [("rewrite ^/(ID) /$1;", "too many regular expressions"), ("set $ID a;", "more than 64 variables")],
)
def test_the_server_snippets_of_a_host_are_limited_together(line, message):
    host = routes.Host(name="a.org")
    for number in range(5):
        snippet = "".join(line.replace("ID", f"v{number}_{index}") for index in range(30))
        host.scripts.extend(settings_of(server_snippet=snippet).host_scripts)
        host.scripts[-1].source = f"Ingress/default/i{number}"
    assert message in plan_host(host, routes.Front(), {}).refused["Ingress/default/i0"]
