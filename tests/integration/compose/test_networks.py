"""Names, routes, isolation and addresses of Compose containers. The projects share one cluster with two nodes."""

import os
import signal
import socket

import pytest
import pytest_asyncio

from orchestra.linux.netlink import NETFILTER, Netlink
from orchestra.objects.kinds import POD
from orchestra_agent.network.netfilter import conntrack
from tests.integration.compose.site import open_site
from tests.needs import needs, needs_pod_network
from tests.waiting import until

pytestmark = [needs_pod_network, needs("busybox"), pytest.mark.asyncio(loop_scope="module")]

# Each container serves its own /etc, and has tried to reach $FIRST before that.
SERVER = """
x-server: &server
  image: busybox
  restart: always
  stop_grace_period: 0s
  command: [sh, -c, '[ -z "$$FIRST" ] || timeout 1 wget -qO /etc/first $$FIRST/hostname; exec httpd -f -h /etc']
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    async with open_site(tmp_path_factory.mktemp("site"), nodes=2) as opened:
        yield opened


async def shell(folder, service, script):
    return (await folder.type(f"compose exec -T {service} sh -c '{script}; true'")).out.strip()


async def address_of(site, namespace, service):
    pods = (await site.client.list(POD, namespace)).items
    [pod] = [each for each in pods if each.metadata.labels.get("orchestra.dev/compose-service") == service]
    return pod.status.podIP


def tracked_connections(client, server):
    with Netlink(NETFILTER) as kernel:
        flows = map(conntrack.decode_entry, conntrack.dump_entries(kernel, socket.AF_INET))
        return [flow for flow in flows if (flow.client.host, flow.reply_source.host) == (client, server)]


ROLES = """
services:
  db: {<<: *server, hostname: db, x-orchestra: {node: n2}}
  app:
    <<: *server
    labels: {role: $ROLE}
    environment: {FIRST: $FIRST}
    x-orchestra: {node: n1}
"""
ONLY_ADMINS = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: only-admins, namespace: roles}
spec:
  podSelector: {matchLabels: {orchestra.dev/compose-service: db}}
  ingress: [{from: [{podSelector: {matchLabels: {role: admin}}}]}]
"""


async def test_a_replacement_keeps_the_address_but_not_the_permissions(site):
    folder = site.project("roles", SERVER + ROLES, {".env": "ROLE=admin\nFIRST=", "policy.yaml": ONLY_ADMINS})
    await folder.type("compose up -d")
    await folder.type("apply -f policy.yaml")
    app, db = [await address_of(site, "roles", name) for name in ("app", "db")]

    async def become(role, first=""):
        folder.write(".env", f"ROLE={role}\nFIRST={first}")
        await folder.type("compose up -d app")
        await until(lambda: shell(folder, "app", "pidof httpd"))
        if role == "admin":
            await until(lambda: shell(folder, "app", "timeout 1 wget -qO- db/hostname"))

    await become("admin", "db")
    assert await address_of(site, "roles", "app") == app
    assert tracked_connections(app, db)

    await become("guest", "db")
    assert await address_of(site, "roles", "app") == app
    assert await shell(folder, "app", "cat /etc/first") == ""
    assert not tracked_connections(app, db)

    # The frozen agent of db's node goes on admitting the address.
    await become("admin")
    agent = next(each for each in site.cluster.members() if each.name == "n2" and each.pid)
    os.kill(agent.pid, signal.SIGSTOP)
    try:
        await become("guest", "db")
        assert await address_of(site, "roles", "app") != app
        assert await shell(folder, "app", "cat /etc/first") == ""
    finally:
        os.kill(agent.pid, signal.SIGCONT)
