"""Real WireGuard clients behind NAT reach exactly the Services that their owners may use."""

import base64
import socket
from collections.abc import Iterator
from ipaddress import ip_network

import pytest

from scripts.site_network.layout import PublicMachine
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import POD_PORT, SitesCluster
from tests.integration.vpn.clients import (
    CAFE,
    SILENCE_SECONDS,
    cluster_ip,
    command,
    create_user,
    echoes,
    grant,
    ingress_policy,
    new_client,
    run_app,
    service,
    source_ranges,
    vpn_leftovers,
)
from tests.needs import needs, needs_sites

pytestmark = [needs_sites, needs("wg", "wg-quick")]


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SitesCluster]:
    with SitesCluster(tmp_path_factory.mktemp("vpn"), [PublicMachine("vm"), CAFE]) as cluster:
        cluster.up(["vm"], ["vm"])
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

        name, owner, address, services, _, ago, *_ = command(
            shared, "vpn", "list", "--no-headers", token=ada
        ).out.split()
        assert (name, owner, address, services, ago) == ("laptop", "ada", laptop.address, "1", "ago")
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
    shared.cli("delete", "clusterrolebinding", "vpn-eve")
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
