"""Real WireGuard clients behind NAT reach exactly the Services and routes that their owners may use."""

import base64
import contextlib
import os
import signal
import socket
from collections.abc import Iterator
from ipaddress import ip_network
from pathlib import Path

import pytest

from scripts.site_network.layout import Lan, PublicMachine
from tests.integration.features.vpn.clients import (
    CAFE,
    SILENCE_SECONDS,
    cluster_ip,
    command,
    create_user,
    echoes,
    grant,
    ingress,
    ingress_policy,
    new_client,
    run_app,
    run_web_app,
    service,
    source_ranges,
    vpn_leftovers,
)
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import POD_PORT, SitesCluster
from tests.needs import needs, needs_sites
from tests.waiting import DEADLINE_SECONDS

pytestmark = [needs_sites, needs("wg", "wg-quick")]


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SitesCluster]:
    sites = [PublicMachine("vm"), Lan("home", ["pi"]), CAFE]
    with SitesCluster(tmp_path_factory.mktemp("vpn"), sites) as cluster:
        cluster.up(["vm"], ["vm", "pi"], "--pod-cidr=10.244.0.0/16,fd00:10:244::/56")
        run_app(cluster, "web", "vm")
        run_app(cluster, "db", "vm")
        yield cluster


def test_a_client_reaches_only_the_services_of_its_owner(shared: SitesCluster) -> None:
    web = cluster_ip(shared, "web")
    pod_ip = shared.read("pod", "web")["status"]["podIP"]
    ada = create_user(shared, "ada")
    shared.apply(*grant("ada", "web"))
    with new_client(shared, "laptop", token=ada) as laptop, new_client(shared, "phone") as admin:
        assert laptop.fields["Endpoint"] == f"{shared.network.address('vm')}:7074"
        assert laptop.resolver_lines[1] == "search default.svc.cluster.local svc.cluster.local cluster.local"
        assert until(lambda: laptop.greeting(web)) == ["web", laptop.address]
        assert laptop.resolve("web.default.svc.cluster.local") == [web]
        assert laptop.resolve("web.default.svc.cluster.local", tcp=True) == [web]
        assert until(lambda: admin.greeting(cluster_ip(shared, "db"))) == ["db", admin.address]
        # The API server listens on all addresses of the gateway's machine.
        admin.connect(cluster_ip(shared, "kubernetes"), 443).close()
        assert laptop.is_refused(cluster_ip(shared, "db"))
        assert laptop.is_refused(cluster_ip(shared, "kubernetes"), 443)

        # A user can route any address into the tunnel. Even an administrator gets only to Services.
        machine = shared.network.address("vm")
        device = admin.device
        shared.run(
            "phone", "wg", "set", device, "peer", admin.fields["PublicKey"], "allowed-ips", "0.0.0.0/0"
        )
        shared.run("phone", "ip", "route", "add", laptop.address, "dev", device)
        shared.run("phone", "ip", "route", "add", machine, "dev", device, "table", "7")
        shared.run("phone", "ip", "rule", "add", "ipproto", "tcp", "table", "7")
        node_pod_address = str(ip_network(shared.read("node", "vm")["spec"]["podCIDR"])[1])
        with shared.network.entered("laptop"), socket.create_server(("", 7070)):
            for host in (machine, admin.dns_server, node_pod_address, laptop.address):
                assert admin.is_refused(host, 7070), host
            assert admin.is_refused(pod_ip, POD_PORT)
            # Nor can a pod open a connection to a client.
            with shared.in_pod("web"), pytest.raises(TimeoutError):
                socket.create_connection((laptop.address, 7070), SILENCE_SECONDS)

        name, owner, addresses, services, _, ago, *_ = command(
            shared, "vpn", "list", "--no-headers", token=ada
        ).out.split()
        assert (name, owner, services, ago) == ("laptop", "ada", "1", "ago")
        assert addresses.split(",") == [
            each.partition("/")[0] for each in laptop.fields["Address"].split(", ")
        ]
    shared.cli("vpn", "remove", "phone")
    shared.cli("vpn", "remove", "laptop", "--owner=ada")
    assert vpn_leftovers(shared, "vm") == []


def test_changes_of_roles_and_services_apply_to_open_connections(shared: SitesCluster) -> None:
    web = cluster_ip(shared, "web")
    pod_ip = shared.read("pod", "db")["status"]["podIP"]
    bob = create_user(shared, "bob")
    shared.apply(*grant("bob", "web", "headless"))
    with new_client(shared, "laptop", token=bob) as laptop, laptop.open(web) as to_web:
        assert laptop.is_refused(pod_ip, POD_PORT)
        shared.apply(service("headless", "db", clusterIP="None"))
        with laptop.open(pod_ip, POD_PORT) as to_pod:
            assert laptop.resolve("headless.default.svc.cluster.local") == [pod_ip]
            shared.cli("delete", "service", "headless")
            until(lambda: laptop.is_refused(pod_ip, POD_PORT))
            assert not echoes(to_pod, SILENCE_SECONDS)
        assert echoes(to_web)

        shared.apply(*grant("bob", "db"))
        until(lambda: laptop.is_refused(web))
        assert not echoes(to_web, SILENCE_SECONDS)

        with laptop.open(cluster_ip(shared, "db")) as to_db:
            assert shared.cli("user", "revoke", "bob") == "user/bob revoked\nvpnclient/laptop removed\n"
            until(lambda: not vpn_leftovers(shared, "vm"))
            assert not echoes(to_db, SILENCE_SECONDS)


def test_network_policies_apply_to_pods_on_the_gateway(shared: SitesCluster) -> None:
    web = cluster_ip(shared, "web")
    with new_client(shared, "laptop") as laptop:
        until(lambda: laptop.greeting(web))
        shared.apply(ingress_policy())
        until(lambda: not laptop.greeting(web, seconds=SILENCE_SECONDS))
        shared.apply(ingress_policy(*source_ranges(shared)))
        until(lambda: laptop.greeting(web))
    shared.cli("delete", "networkpolicy", "ingress")
    shared.cli("vpn", "remove", "laptop")


def test_removing_one_client_leaves_the_other_and_deleted_rules_come_back(shared: SitesCluster) -> None:
    web = cluster_ip(shared, "web")
    with (
        new_client(shared, "laptop") as laptop,
        new_client(shared, "phone") as phone,
        laptop.open(web) as kept,
        phone.open(web) as removed,
    ):
        assert command(shared, "vpn", "remove", "phone") == (0, "vpnclient/phone removed\n", "")
        assert not echoes(removed, SILENCE_SECONDS)
        assert echoes(kept)
        table = vpn_leftovers(shared, "vm")[-1].split()
        shared.run("vm", "nft", "delete", *table)
        until(lambda: laptop.is_refused(laptop.dns_server, 7070))
        assert echoes(kept)
    shared.cli("vpn", "remove", "laptop")


_COMPOSE_FILE = """
name: home
x-server: &server {image: "server:1", stop_grace_period: 1s}
services:
  photos:
    <<: *server
    container_name: album
    networks: {front: {aliases: [pictures]}}
    deploy: {placement: {constraints: [node.hostname == vm]}}
  store:
    <<: *server
    networks: [back]
    deploy: {placement: {constraints: [node.hostname == pi]}}
  sealed: {<<: *server, network_mode: none}
networks: {front: {}, back: {internal: true}}
"""
# Sends each client at the ports 80 and 81 its address.
_COMPOSE_SERVER = """
import select, socket
servers = [socket.create_server(("", port)) for port in (80, 81)]
while True:
    client, peer = select.select(servers, [], [])[0][0].accept()
    client.sendall(peer[0].encode())
    client.close()
"""


def test_compose_services_in_several_networks(shared: SitesCluster) -> None:
    folder = shared.directory / "home"
    (folder / "server").mkdir(parents=True)
    (folder / "server/main.py").write_text(_COMPOSE_SERVER)
    shared.cli("push", str(folder / "server"), "server:1")
    (folder / "compose.yaml").write_text(_COMPOSE_FILE)
    compose = ("compose", "-f", str(folder / "compose.yaml"))
    shared.cli(*compose, "up", "-d", "--wait")
    carol = create_user(shared, "carol")
    role, binding = grant("carol", "photos:81", "store")
    for each in (role, binding):
        each["metadata"] = {"name": "carol", "namespace": "home"}
    shared.apply(role, binding)
    with new_client(shared, "laptop", token=carol) as laptop, new_client(shared, "phone") as admin:
        photos, store, sealed = (
            until(lambda name=name: admin.resolve(f"{name}.home.svc.cluster.local"))[0]
            for name in ("photos", "store", "sealed")
        )
        for alias in ("album", "pictures"):
            assert laptop.resolve(f"{alias}.home.svc.cluster.local") == [photos]
        for port in (80, 81):
            assert until(lambda port=port: admin.greeting(photos, port)) == [admin.address]
            assert until(lambda port=port: laptop.greeting(store, port))
        assert laptop.greeting(photos, 81, DEADLINE_SECONDS) == [laptop.address]
        assert laptop.is_refused(photos, 80)
        assert not admin.greeting(sealed, 80, SILENCE_SECONDS)
        for source in ("vpn", admin.address):
            codes = [
                command(shared, "can-reach", source, f"home/svc/{name}", "80").code
                for name in ("photos", "store", "sealed")
            ]
            assert codes == [0, 0, 1]
    shared.cli("vpn", "remove", "phone")
    shared.cli("user", "revoke", "carol")
    shared.cli(*compose, "down")


def _gateway_api(kind: str, name: str, **spec: object) -> dict[str, object]:
    return {
        "apiVersion": "gateway.networking.k8s.io/v1",
        "kind": kind,
        "metadata": {"name": name},
        "spec": spec,
    }


@needs("haproxy")
def test_a_client_gets_only_the_routes_of_its_services(shared: SitesCluster) -> None:
    run_web_app(shared, "shop", "pi")
    run_web_app(shared, "vault", "vm")
    listeners = [{"name": "own", "port": 8000, "protocol": "HTTP"}]
    wildcard = ingress("any", "*.apps.home.arpa", {"/": "shop"})
    wildcard["metadata"]["annotations"] = {"nginx.ingress.kubernetes.io/force-ssl-redirect": "true"}
    to_shop = [{"backendRefs": [{"name": "shop", "port": 80}]}]
    shared.apply(
        ingress("shop", "shop.home.arpa", {"/": "shop", "/admin": "vault"}),
        wildcard,
        ingress("vault", "vault.apps.home.arpa", {"/": "vault"}),
        # The nodes do not serve this port, so only the Gateway's own address has it.
        _gateway_api("Gateway", "own", gatewayClassName="orchestra", listeners=listeners),
        _gateway_api(
            "HTTPRoute", "own", parentRefs=[{"name": "own"}], hostnames=["own.home.arpa"], rules=to_shop
        ),
    )
    dan = create_user(shared, "dan")
    shared.apply(*grant("dan", "shop:main"))
    with new_client(shared, "laptop", token=dan) as laptop, new_client(shared, "phone") as admin:
        gateway = laptop.dns_server
        served = f"shop {laptop.address}"
        until(lambda: laptop.get(gateway, "shop.home.arpa") == served)
        until(lambda: admin.get(gateway, "shop.home.arpa", "/admin") == f"vault {admin.address}")
        assert laptop.get(gateway, "shop.home.arpa", "/admin") == 404
        assert laptop.get(gateway, "vault.apps.home.arpa") == 404
        assert laptop.get(gateway, "a.apps.home.arpa") == 308
        assert laptop.get(gateway, "a.apps.home.arpa", port=443) == served
        assert laptop.is_refused(gateway, 7070)
        # The same machine is a stranger outside its tunnel.
        assert laptop.get(shared.network.address("vm"), "shop.home.arpa") == 404

        for name in ("shop.home.arpa", "a.apps.home.arpa"):
            assert laptop.resolve(name) == [gateway]
        assert admin.resolve("vault.apps.home.arpa") == [gateway]
        assert laptop.resolve("vault.apps.home.arpa") == []
        (gateway6,) = laptop.resolve("shop.home.arpa", "AAAA")
        assert laptop.get(gateway6, "shop.home.arpa").startswith("shop fd00:10:94::")
        assert laptop.get(gateway6, "vault.apps.home.arpa") == 404
        (own,) = until(lambda: laptop.resolve("own.home.arpa"))
        assert own == cluster_ip(shared, "own-orchestra")
        until(lambda: laptop.get(own, "own.home.arpa", port=8000) == served)

        with laptop.connect(gateway, 80, DEADLINE_SECONDS) as tunnel:
            tunnel.sendall(
                b"GET /echo HTTP/1.1\r\nHost: shop.home.arpa\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n"
            )
            assert tunnel.recv(1000).startswith(b"HTTP/1.1 101")
            shared.apply(*grant("dan", "shop:main", "db"))
            until(lambda: laptop.greeting(cluster_ip(shared, "db")))
            shared.stop("vm")
            assert laptop.get(gateway, "shop.home.arpa") == served
            shared.start_agent("vm")

            def is_back() -> bool:
                assert laptop.get(gateway, "vault.apps.home.arpa") in (404, 0)
                return not command(shared, "vpn", "gateway").code

            until(is_back)
            assert echoes(tunnel)

            # A proxy that cannot learn of a lost grant is out of that client's reach.
            with _frozen_proxy(shared):
                shared.apply(*grant("dan", "vault"))
                until(lambda: laptop.is_refused(gateway, 80))
            until(lambda: laptop.get(gateway, "vault.apps.home.arpa") == f"vault {laptop.address}")
            assert laptop.get(gateway, "shop.home.arpa") == 404
            assert not echoes(tunnel)

        shared.cli("label", "node", "vm", "orchestra.dev/proxy=false")
        assert "does not run the proxy" in command(shared, "vpn", "gateway").err
        until(lambda: admin.is_refused(gateway, 80))
        assert admin.resolve("shop.home.arpa") == []
    shared.cli("delete", "ingress,httproute,gateway", "--all")
    shared.cli("label", "node", "vm", "orchestra.dev/proxy-")
    shared.cli("vpn", "remove", "phone")
    shared.cli("user", "revoke", "dan")


@contextlib.contextmanager
def _frozen_proxy(cluster: SitesCluster) -> Iterator[None]:
    """Stops the processes of the proxy on `vm` for a while."""
    folder = str(cluster.directory / "vm" / "proxy").encode()
    pids = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if folder in path.read_bytes():
                pids.append(int(path.parent.name))
    assert pids
    with contextlib.ExitStack() as stack:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
            stack.callback(os.kill, pid, signal.SIGCONT)
        yield


def test_who_may_manage_clients(shared: SitesCluster) -> None:
    def error(*words: str, token: str = "") -> str:
        result = command(shared, "vpn", *words, token=token)
        assert result.code, result
        assert not result.out
        return result.err

    eve = create_user(shared, "eve")
    added = command(shared, "vpn", "add", "tablet", "--owner=sso:kim", "--groups=dev")
    assert "It reaches no Service yet" in added.err
    assert "It expires in " in added.err
    assert "UDP port 7074" in added.err
    assert "▀" in command(shared, "vpn", "add", "phone", "--qr", "--owner=sso:kim").out
    key = base64.b64encode(bytes(range(32))).decode()
    assert "\n# PrivateKey" in shared.cli("vpn", "add", "own", f"--public-key={key}", "--owner=sso:kim")
    assert "already in use" in error("add", "x", f"--public-key={key}", token=eve)
    assert command(shared, "vpn", "list", token=eve).err == "No VPN clients found\n"
    assert "cannot delete" in error("remove", "tablet", "--owner=sso:kim", token=eve)
    assert "cluster-admin" in error("add", "x", "--owner=sso:kim", token=eve)
    assert "cluster-admin" in error("renew", "tablet", "--owner=sso:kim", token=eve)
    assert "omit --groups" in error("add", "x", "--groups=system:masters", token=eve)
    assert "cannot update" in error("gateway", "--endpoint=example.com", token=eve)
    assert "invalid name" in error("add", "a/b", token=eve)
    assert "remove them first" in error("gateway", "--cidr=10.93.0.0/24")
    assert "not found" in error("gateway", "--node=missing")
    assert not command(shared, "vpn", "add", "laptop", token=eve).code
    shared.cli("delete", "clusterrolebinding", "vpn-eve")
    assert "tablet" in until(lambda: shared.cli("vpn", "list"), lambda listed: "laptop" not in listed)
    assert 'cannot create resource "vpnclients"' in until(
        lambda: command(shared, "vpn", "renew", "x", token=eve).err, lambda text: "forbidden" in text
    )
    shared.cli("user", "revoke", "sso:kim")
    until(lambda: not vpn_leftovers(shared, "vm"))

    with shared.network.entered("vm"), socket.socket(type=socket.SOCK_DGRAM) as other_program:
        other_program.bind(("", 7074))
        assert "cannot listen on UDP port 7074" in error("add", "x")
    assert command(shared, "vpn", "list").err == "No VPN clients found\n"
    until(lambda: not vpn_leftovers(shared, "vm"))
