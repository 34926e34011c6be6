"""The destinations of the requests that the ingress proxy makes on its own."""

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.hosts import plan_host


def test_a_destination_with_fastcgi_is_refused():
    """HAProxy would reject its servers, and with them the whole configuration."""
    web = routes.Backend(namespace="a", service="web", port=80)
    php = routes.Backend(namespace="a", service="php", port=9000, protocol=routes.Backend.FCGI)
    rule = routes.Rule(source="Ingress/a/i", backends=[web], error_pages={"statuses": [404], "backend": php})
    plan = plan_host(routes.Host(rules=[rule]), routes.Front(), {})
    assert "FastCGI" in plan.refused[rule.source]
