"""A route whose authentication server is down has a problem, however the route names that server."""

import asyncio

from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.diagnosis.route_checks.test_route_checks import (
    SETTLE_SECONDS,
    defined,
    running,
    service,
    site,
)
from tests.unit.features.ingress.control.ingresses.traefik_objects import resource, routed, traefik_definition

DEAD = "is authenticated by the Service sso. None of its pods is ready (CrashLoopBackOff)"


async def create_services(cluster):
    await cluster.pod("web", "0.0.0.0:8080")
    await cluster.pod("sso", waiting="CrashLoopBackOff")
    await cluster.leader.create(service("web", "web", 8080), service("sso", "sso", 8080))


async def test_a_service_in_an_annotation_a_middleware_or_a_filter():
    async with running() as cluster:
        await create_services(cluster)
        await cluster.leader.create(
            traefik_definition("traefik.io", "Middleware"),
            defined("GatewayClass", "gatewayclasses", "Cluster"),
            defined("Gateway", "gateways", "Namespaced"),
            defined("HTTPRoute", "httproutes", "Namespaced"),
        )
        await cluster.leader.create(
            resource("sso", group="traefik.io", forwardAuth={"address": "http://sso.default.svc/"}),
            routed("traefik", "traefik.org/ web", middlewares="default-sso"),
            site("short", "web", auth_url="http://sso.default/"),
            site("mirrored", "web", mirror_target="http://sso.default.svc/"),
        )
        listeners = [{"name": "http", "port": 80, "protocol": "HTTP"}]
        await cluster.custom("Gateway", "g", gatewayClassName="orchestra", listeners=listeners)
        auth = {"protocol": "HTTP", "backendRef": {"name": "sso", "port": 80}, "http": {}}
        filters = [{"type": "ExternalAuth", "externalAuth": auth}]
        rules = [{"backendRefs": [{"name": "web", "port": 80}], "filters": filters}]
        await cluster.custom(
            "HTTPRoute", "filter", parentRefs=[{"name": "g"}], hostnames=["filter.org"], rules=rules
        )
        await asyncio.sleep(SETTLE_SECONDS)
        problems = await cluster.problems()
        assert problems.keys() == {"traefik", "short", "filter"}
        for name, text in problems.items():
            assert text.startswith(f"BAD {name}.org {DEAD}")
            assert (await cluster.chain(f"{name}.org"))[:2] == [f"{name} BAD", "sso BAD"]


async def test_a_service_in_the_global_settings():
    async with running() as cluster:
        await create_services(cluster)
        namespace, name = CONFIG_MAP_KEY
        data = {"global-auth-url": "http://sso.default.svc/"}
        settings = core.ConfigMap(metadata={"namespace": namespace, "name": name}, data=data)
        await cluster.leader.create(settings, site("web"))
        await asyncio.sleep(SETTLE_SECONDS)
        assert DEAD in (await cluster.problems())["web"]


async def test_an_outside_server_that_a_proxy_cannot_reach():
    async with running() as cluster:
        await create_services(cluster)
        await cluster.leader.create(site("web", auth_url="https://sso.example/"))
        await asyncio.sleep(SETTLE_SECONDS)
        assert await cluster.problems() == {}
        failure = {"source": "Ingress/default/web", "address": "sso.example:443", "why": "does not answer"}
        cluster.agent.report = routes.ProxyReport(
            ports={"nodes/80": 80, "nodes/443": 443}, auth_failures=[failure]
        )
        cluster.agent.send_report()
        await asyncio.sleep(SETTLE_SECONDS)
        text = "Its authentication server sso.example:443 does not answer, so requests through n1 fail."
        assert (await cluster.problems())["web"].startswith(f"BAD {text}")
        assert text in (await cluster.why("Ingress", "web", "networking.k8s.io"))[0].text
