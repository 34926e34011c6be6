"""The settings and annotations that turn access logs on."""

import pytest

from orchestra.features.ingress.model.annotations.access_logs import ACCESS_LOG_ANNOTATION
from orchestra.features.ingress.model.annotations.parsing import parse_proxy_options
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.gateways.planning import HTTP, Plans
from tests.unit.features.ingress.control.ingresses.translating import global_settings, translate_all
from tests.unit.features.ingress.control.leader import ingress, service

OPTED_IN = routes.AccessLog.OPTED_IN
ALL = routes.AccessLog.ALL
NONE = routes.AccessLog.NONE


@pytest.mark.parametrize(
    ("settings", "scope", "warning"),
    [
        ({"access-log-path": "/var/log/a", "otel-sampler": "AlwaysOn"}, OPTED_IN, ""),
        ({"disable-access-log": "false"}, ALL, ""),
        ({"disable-access-log": "false", "disable-http-access-log": "true"}, NONE, ""),
        ({"disable-access-log": "no"}, OPTED_IN, 'has to be "true" or "false"'),
        ({"log-format-upstream": "$status\n$http_x_a"}, ALL, ""),
        ({"log-format-upstream": "$http_x_api_key $cookie_a"}, ALL, "without $cookie_a, $http_x_api_key,"),
        ({"log-format-upstream": "a\0"}, ALL, "printable characters"),
        ({"enable-syslog": "true", "syslog-host": "::1"}, ALL, ""),
        ({"enable-syslog": "true", "syslog-host": "syslog.example"}, OPTED_IN, "has to be an IP address"),
        ({"skip-access-log-urls": "healthz"}, OPTED_IN, "such as /healthz"),
        ({"enable-opentelemetry": "true"}, OPTED_IN, "creates no spans"),
    ],
)
def test_settings(settings, scope, warning):
    options, warnings = parse_proxy_options(settings)
    assert options.access_log.scope == scope
    assert [warning in each for each in warnings] == ([True] if warning else [])


def test_the_annotation_reaches_every_rule_and_says_when_the_cluster_overrides_it():
    web = ingress(
        "web", "a.org/ web", app_root="/app", from_to_www_redirect="true", force_ssl_redirect="true"
    )
    web.metadata.annotations[ACCESS_LOG_ANNOTATION] = "true"
    fronts = routes.Front(name="nodes/80", port=80), routes.Front(name="nodes/443", port=443, tls=True)
    entries, problems = translate_all(web, service("web"), fronts=fronts)
    assert ({rule.access_log for entry in entries for rule in entry.host.rules}, problems) == ({True}, [])
    _, (problem,) = translate_all(web, service("web"), global_settings(disable_access_log="true"))
    assert "Only failed requests are logged" in problem.message


def test_the_annotation_works_on_a_gateway_route():
    plans = Plans()
    plans.gateway(HTTP)
    spec = "{parentRefs: [{name: g}], rules: [{backendRefs: [{name: web, port: 80}]}]}"
    plans.put("HTTPRoute", "r", spec, **{ACCESS_LOG_ANNOTATION: "true"})
    assert [rule.access_log for rule in plans.rules()] == [True]
