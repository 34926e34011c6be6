"""The annotations and global settings for timeouts, buffering, protocols and trusted proxies."""

import pytest

from orchestra.features.ingress.model.annotations.parsing import parse_proxy_options
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.ingresses.translating import global_settings, translate_all
from tests.unit.features.ingress.control.leader import ingress, service

Transport = routes.Transport
NGINX_HEADERS = {"spells_headers": True, "scheme_headers": True}


def translated(*objects, class_name="orchestra", **annotations):
    """Returns the Ingress's rule at each port, and the messages of its problems."""
    made = ingress("i", "a.org/ web", **annotations)
    made.spec.ingressClassName = class_name
    entries, problems = translate_all(service("web"), made, *objects)
    rules = {each.host.front: each.host.rules[0] for each in entries if each.HasField("host")}
    return rules["nodes/80"], rules["nodes/443"], [each.message for each in problems]


@pytest.mark.parametrize(
    ("annotations", "read_ms", "expected"),
    [
        ({"proxy_body_size": "0", "proxy_read_timeout": "0", "proxy_request_buffering": "off"}, 0, {}),
        ({"proxy_read_timeout": "+90", "proxy_send_timeout": "60s"}, 90_000, {"tunnel_timeout_ms": 90_000}),
        ({"proxy_send_timeout": "30", "proxy_connect_timeout": "1m"}, 0, {"connect_timeout_ms": 60_000}),
        ({"proxy_send_timeout": "9" * 18}, 0, {"send_timeout_ms": 2_000_000_000}),
        ({"proxy_body_size": "4G", "proxy_buffer_size": "9g"}, 0, {"body_bytes_max": 4 << 30, "header_bytes": 1 << 20}),
        ({"proxy_http_version": "1.0"}, 0, {"closes_connections": True, "request_buffering": Transport.REQUIRED}),
        ({"connection_proxy_header": "close"}, 0, {"closes_connections": True}),
        ({"proxy_redirect_from": "default", "proxy_redirect_to": "/", "proxy_cookie_path": "off"}, 0, {}),
        ({"proxy_cookie_path": '/ "/; Secure"'}, 0, {"cookie_path": {"old": "/", "replacement": "/; Secure"}}),
    ],
)  # fmt: skip
def test_annotations(annotations, read_ms, expected):
    rule, _, problems = translated(**annotations)
    assert (rule.timeout_ms, rule.transport, problems) == (
        read_ms,
        Transport(**expected, **NGINX_HEADERS),
        [],
    )


def test_the_class_decides_on_headers_without_annotations():
    assert not translated()[0].HasField("transport")
    transport = translated(class_name="traefik")[0].transport
    assert (transport.spells_headers, transport.scheme_headers) == (True, False)


@pytest.mark.parametrize(
    "annotations",
    [
        {"proxy_body_size": "100Mi"},
        {"proxy_read_timeout": "-1"},
        {"proxy_cookie_domain": "~\\.(.*) $1"},
        {"proxy_cookie_path": "/ $request_uri"},
        {"proxy_cookie_path": '/ "a\nb"'},
        {"proxy_redirect_from": "http://$host/", "proxy_redirect_to": "/"},
    ],
)
def test_an_invalid_value_is_ignored_with_a_warning(annotations):
    rule, _, (problem,) = translated(**annotations)
    assert rule.transport == Transport(**NGINX_HEADERS)
    assert problem.startswith("Orchestra ignores the annotation")


def test_an_annotation_overrides_a_global_setting_and_the_class_nginx_gets_no_limits():
    settings = global_settings(proxy_body_size="1m", proxy_read_timeout="60")
    rule, _, _ = translated(settings, proxy_body_size="0")
    assert (rule.timeout_ms, rule.transport.body_bytes_max) == (60_000, 0)
    rule, _, _ = translated(class_name="nginx")
    assert "Server" in rule.transport.hidden_headers
    rule.transport.ClearField("hidden_headers")
    assert (rule.timeout_ms, rule.transport) == (
        0,
        Transport(
            request_buffering=Transport.PREFERRED, request_id=True, refuses_trace=True, **NGINX_HEADERS
        ),
    )


def test_an_administrator_can_limit_the_buffers_that_an_ingress_asks_for():
    rule, _, problems = translated(global_settings(proxy_buffer_size_limit="24k"), proxy_buffer_size="128k")
    assert (rule.transport.header_bytes, problems) == (24 << 10, [])


def test_auto_http_follows_the_port():
    plain, secure, _ = translated(backend_protocol="auto_http")
    assert [rule.backends[0].protocol for rule in (plain, secure)] == [
        routes.Backend.HTTP,
        routes.Backend.HTTPS,
    ]


def test_fast_cgi_without_its_parameters_is_refused():
    annotations = {"backend_protocol": "FCGI", "fastcgi_params_configmap": "php"}
    invalid = core.ConfigMap(metadata={"namespace": "default", "name": "php"}, data={"A": "$unknown"})
    for objects, why in (((), "does not exist"), ((invalid,), "without the variable $unknown")):
        rule, _, (problem,) = translated(*objects, **annotations)
        assert (rule.answer.status, why in problem) == (503, True)


def test_nobody_is_trusted_unasked_and_never_the_internet_by_default():
    assert parse_proxy_options({"proxy-real-ip-cidr": "0.0.0.0/0"}) == (routes.ProxyOptions(), [])
    options, _ = parse_proxy_options({"enable-real-ip": "true", "forwarded-for-header": "CF-Connecting-IP"})
    assert (options.client_address_header, options.forwarded_headers) == ("cf-connecting-ip", False)
    assert "10.0.0.0/8" in options.trusted_proxies
    assert "0.0.0.0/0" not in options.trusted_proxies


def test_one_invalid_network_leaves_the_others_trusted():
    options, (warning,) = parse_proxy_options(
        {"use-proxy-protocol": "true", "proxy-real-ip-cidr": "10.1.2.3/16,\n 300.0.0.0/8, fd00::1"}
    )
    assert options.trusted_proxies == ["10.1.0.0/16", "fd00::1/128"]
    assert "'300.0.0.0/8' is not trusted" in warning


def test_settings_of_the_ports():
    options, warnings = parse_proxy_options(
        {
            "keep-alive": "0",
            "large-client-header-buffers": "4 16k",
            "use-gzip": "true",
            "gzip-types": "*",
            "worker-processes": "4",
            "enable-brotli": "true",
        }
    )
    assert options == routes.ProxyOptions(
        keep_alive_ms=-1, header_bytes=65536, compression={"bytes_min": 256}
    )
    assert warnings == [
        "Orchestra ignores the setting enable-brotli. HAProxy has no Brotli. Set `use-gzip`, or compress in "
        "the application"
    ]
