"""The requests of an Ingress show on its application's card and on its own page, in a real browser."""

import asyncio
import re

import pytest
from playwright.async_api import expect

from orchestra.features.ingress.model.exposing import addresses_of, port_of
from orchestra.objects.kinds import INGRESS
from tests.integration.features.dashboard.visits import MARKS, card, go, serious_faults, service, workload
from tests.integration.features.ingress.haproxy.rig import Connection
from tests.needs import needs
from tests.waiting import until

pytestmark = [*MARKS, needs("haproxy"), pytest.mark.batch("dashboard")]
SERVER = """
import http.server
class Status(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(int(self.path[1:]))
        self.send_header("Content-Length", "0")
        self.end_headers()
http.server.ThreadingHTTPServer(("", 8391), Status).serve_forever()
"""


async def test_a_viewer_of_one_namespace_sees_the_traffic_of_its_application(site):
    web = workload("web", command=["python3", "-c", SERVER], readinessProbe={"tcpSocket": {"port": 8391}})
    front = service("web", "web")
    front["spec"]["ports"][0]["targetPort"] = 8391
    async with (
        site.namespace(web, front, workload("quiet")) as namespace,
        site.user("view", namespace) as user,
        site.visit(namespace=namespace, client=user) as page,
    ):
        await site.run(f"create ingress web -n {namespace} --rule={namespace}.test/*=web:80")
        await site.run(f"rollout status deploy/web -n {namespace}")
        ingress = await until(lambda: site.client.get(INGRESS, namespace, "web"), addresses_of)
        await go(page, f"object/networking.k8s.io/Ingress/{namespace}/web")
        figures = page.get_by_role("article", name="Traffic")
        await expect(figures).to_have_text("No requests in the last minute.")

        address = addresses_of(ingress)[0], port_of(ingress, has_tls=False)
        connection = Connection(*await asyncio.open_connection(*address))
        for status in (200, 200, 404, 500) * 20:
            assert (await connection.ask(f"{namespace}.test", f"/{status}")).status == status
        connection.close()
        await expect(figures).to_contain_text("Server errors (5xx)25 %Client errors (4xx)25 %")
        assert await serious_faults(page) == []
        await go(page, f"?namespace={namespace}")
        await expect(card(page, "web")).to_contain_text(re.compile(r"req/(s|min) · 25 % errors · \d+ ms"))
        await expect(card(page, "quiet")).not_to_contain_text("req/")
