"""Names, routes, isolation and addresses of Compose containers. The projects share one cluster with two nodes."""

import os
import signal
import socket
import subprocess
from ipaddress import ip_address, ip_network

import pytest
import pytest_asyncio

from orchestra.linux.netlink import NETFILTER, Netlink
from orchestra.objects.kinds import POD
from orchestra_agent.network.netfilter import conntrack
from tests.integration.features.compose.site import open_site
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


SHOP = """
services:
  client:
    <<: *server
    networks: [front]
    links: ["db:sql", "vault:safe"]
    external_links: ["my_blog:news"]
    cap_add: [NET_ADMIN]
    x-orchestra: {node: n1}
  web: {<<: *server, scale: 2, networks: [front, proxy]}
  db:
    <<: *server
    hostname: main
    domainname: example.test
    healthcheck: {test: "false"}
    networks: {front: {aliases: [db.internal]}, back: {aliases: [hidden]}}
    x-orchestra: {node: n2}
  vault: {<<: *server, networks: [back], x-orchestra: {node: n1}}
  edge: {<<: *server, networks: [proxy], external_links: ["my_blog:news"]}
networks: {front: {}, back: {}, proxy: {name: proxy}}
"""
BLOG = """
services:
  app: {<<: *server, container_name: my_blog, hostname: blog, networks: [default, proxy]}
  near: {<<: *server, hostname: near, ports: ["8041:80"], x-orchestra: {node: n1}}
  far: {<<: *server, hostname: far, ports: ["8042:80"], x-orchestra: {node: n2}}
networks: {proxy: {external: true}}
"""
PLAIN = """
apiVersion: v1
kind: Pod
metadata: {name: plain, namespace: default, labels: {app: plain}}
spec:
  terminationGracePeriodSeconds: 0
  containers: [{name: main, image: busybox, command: [httpd, -f, -h, /etc]}]
---
apiVersion: v1
kind: Service
metadata: {name: plain, namespace: default}
spec: {selector: {app: plain}, clusterIP: None}
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shop(site):
    await site.project("blog", SERVER + BLOG).type("compose up -d")
    folder = site.project("shop", SERVER + SHOP, {"plain.yaml": PLAIN})
    await folder.type("apply -f plain.yaml")
    await folder.type("compose up -d")
    return folder


async def resolved(folder, service, names):
    """Returns those of the names that the C library resolves."""
    script = f"for name in {names}; do ping -c 1 -W 1 $name 2>&1 | grep -q ^PING && echo $name; done"
    return " ".join((await shell(folder, service, script)).split())


def fetch_all(hosts):
    """Returns a script that prints the host names of the servers that answer."""
    return f"for host in {' '.join(hosts)}; do timeout 2 wget -qO- $host/hostname & done 2>/dev/null; wait"


def compose_tables():
    listed = subprocess.run(["nft", "list", "tables"], capture_output=True, text=True, check=True).stdout
    return {line for line in listed.splitlines() if "orchestra-compose" in line}


def delete_compose_tables():
    tables = compose_tables()
    subprocess.run(["nft", "; ".join(f"delete {each}" for each in tables)], check=True)
    return tables


async def test_each_name_has_dockers_scope(site, shop):
    known = "db main db.internal db.shop_front shop-db-1 shop-web-1 shop-web-2 sql db-1"
    unknown = "vault safe hidden db.shop_back main.example.test shop-web-3 my_blog news near near.blog"
    assert await resolved(shop, "client", f"{known} {unknown}") == known
    assert (
        await resolved(shop, "edge", "app my_blog news blog.proxy web sql db")
        == "app my_blog news blog.proxy web"
    )
    for number in (1, 2):
        name = (await shop.type(f"compose exec -T --index {number} web hostname")).out.strip()
        script = f"wget -qO- shop-web-{number}/hostname; wget -qO- {name}/hostname"
        await until(
            lambda script=script: shell(shop, "client", script),
            lambda said, name=name: said.split() == [name] * 2,
        )
    db = await address_of(site, "shop", "db")
    assert db in await shell(shop, "client", "nslookup -type=a db. 127.0.0.11")
    assert "name = shop-db-1.shop_front" in await shell(shop, "client", f"nslookup {db}")
    await until(
        lambda: shell(shop, "client", "wget -qO- plain.default/hostname"), lambda said: said == "plain"
    )


async def test_only_published_ports_lead_into_another_network(site, shop):
    near, far, app = [await address_of(site, "blog", name) for name in ("near", "far", "app")]
    vault = await address_of(site, "shop", "vault")
    node = site.cluster.address("n1")

    async def reached(command, *hosts):
        return set((await shop.type(f"{command} sh -c '{fetch_all(hosts)}'")).out.split())

    client = "compose exec -T client"
    await until(lambda: reached("exec -n default plain --", near, far, vault), lambda found: len(found) == 3)
    await until(lambda: reached(client, f"{node}:8041", f"{node}:8042"), lambda found: len(found) == 2)
    await until(lambda: reached("compose exec -T edge", app))
    assert await until(lambda: reached(client, near, far, app, vault, "db")) == {"main"}
    one_off = "compose run -T --rm --no-deps client"
    assert await until(lambda: reached(one_off, near, far, app, vault, "sql")) == {"main"}
    assert (await shop.type("can-reach shop/deploy/client blog/deploy/far 80", code=1)).out.startswith("no")

    deleted = delete_compose_tables()
    await until(compose_tables, lambda found: found == deleted)
    await until(lambda: reached(client, near, far, "db"), lambda found: found == {"main"})


async def test_a_tunnel_takes_neither_dns_nor_the_other_services(site, shop):
    routes = (await shell(shop, "client", "ip route")).splitlines()
    [subnet] = [ip_network(each.split()[0]) for each in routes if " via " not in each]
    assert ip_address(await address_of(site, "shop", "db")) in subnet
    assert await shell(shop, "client", f"ip route get {subnet.broadcast_address} | grep -c via") == "1"
    halves = "for half in 0.0.0.0/1 128.0.0.0/1; do ip route {} $half dev lo; done"
    script = f"{halves.format('add')} && wget -qO- db/hostname; {halves.format('del')}"
    await until(lambda: shell(shop, "client", script), lambda said: said == "main")


VAULT = """
services:
  app: {<<: *server, networks: [default, back], x-orchestra: {node: n1}}
  db:
    <<: *server
    hostname: db
    networks: [back]
    command: sh -c 'echo "$$0" > /etc/argument; exec httpd -f -h /etc' "${WORD}"
    healthcheck: {test: [CMD, grep, -qxF, "${WORD}", /etc/argument], interval: 0.2s, retries: 1000}
    post_start: [{command: [mkdir, "/etc/hook ${WORD}"]}]
    x-orchestra: {node: n2}
networks: {back: {internal: true}}
"""
OUTSIDE_NAME = """
apiVersion: v1
kind: Service
metadata: {name: outside, namespace: vault}
spec: {type: ExternalName, externalName: example.org}
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def vault(site):
    files = {".env": "WORD='marked $(HOME)'", "outside.yaml": OUTSIDE_NAME}
    folder = site.project("vault", SERVER + VAULT, files)
    await folder.type("compose up -d --wait")
    await folder.type("apply -f outside.yaml")
    return folder


async def test_substituted_words_reach_the_container_and_no_viewer(vault):
    assert (
        await shell(vault, "db", "cat /etc/argument; ls -d /etc/hook*")
        == "marked $(HOME)\n/etc/hook marked $(HOME)"
    )
    assert "marked" not in (await vault.type("get pods,replicasets,deployments,events -n vault -o yaml")).out


async def test_an_internal_network_is_closed_to_other_pods_and_to_outside_names(site, shop, vault):
    app, db = [await address_of(site, "vault", name) for name in ("app", "db")]
    await until(lambda: shell(vault, "app", "timeout 1 wget -qO- db/hostname"), lambda said: said == "db")
    await shop.type("label pod -n default plain compose-network.orchestra.dev/vault_back=true")
    reached = await until(
        lambda: shop.type(f"exec -n default plain -- sh -c '{fetch_all([app, db])}'"), lambda said: said.out
    )
    assert "db" not in reached.out.split()
    await shop.type("label pod -n default plain compose-network.orchestra.dev/vault_back-")
    assert await resolved(vault, "db", "app") == "app"
    # The test's network has no resolver, so a forwarded query fails in another way.
    for name in ("example.org.", "outside.vault.svc.cluster.local."):
        assert "NXDOMAIN" in await shell(vault, "db", f"nslookup -type=a {name} 2>&1")
        assert "NXDOMAIN" not in await shell(vault, "app", f"timeout 1 nslookup -type=a {name} 2>&1")
