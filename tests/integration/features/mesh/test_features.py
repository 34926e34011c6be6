"""The features that depend on nodes' addresses, with two sites that use the same private range."""

import asyncio
import os
import socket
import ssl
import subprocess
import time
from pathlib import Path

import pytest

from scripts.harness.network import CENTRE
from scripts.site_network.layout import CloudVm, Lan
from tests.integration.features.ingress.pebble import running
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import POD_PORT, SitesCluster, is_ready
from tests.needs import needs, needs_sites

pytestmark = [needs_sites, pytest.mark.timeout(900)]

SITES = [CloudVm("vm"), Lan("home", ["pi1", "tv"]), Lan("garage", ["pi2", "printer"])]
POOL_ADDRESS = "192.168.1.240"


def launch(cluster: SitesCluster, *master_flags: str, vm_flags: tuple[str, ...] = ()) -> None:
    cluster.start_master("vm", *master_flags)
    cluster.start_agent("vm", f"--public-address={cluster.network.public_address('vm')}", *vm_flags)
    cluster.up([], ["pi1"])
    cluster.wait_for_nodes("vm")


def greeting_from(cluster: SitesCluster, machine: str, host: str, port: int) -> str:
    """Returns the name of the pod that answers a client on a machine without an agent, or ""."""
    with cluster.network.entered(machine):
        try:
            with socket.create_connection((host, port), 2) as client:
                return client.recv(100).decode().partition(" ")[0]
        except OSError:
            return ""


def service(name: str, port: int, **spec: object) -> dict:
    ports = [{"port": port, "targetPort": POD_PORT, **({"nodePort": 30080} if not spec else {})}]
    spec = {"type": "LoadBalancer", "selector": {"app": "echo"}, "ports": ports, **spec}
    # By default, the VM serves neither a private pool's node ports nor the ports of pods elsewhere.
    metadata = {"name": name, "annotations": {"orchestra.dev/exposure": "public"}}
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}


def test_addresses_images_and_volumes(tmp_path: Path):
    with SitesCluster(tmp_path, SITES) as cluster:
        network = cluster.network
        launch(cluster, f"--load-balancer-pool={POOL_ADDRESS}")
        cluster.up([], ["pi2"])

        def internal_ip(node: str) -> str:
            return cluster.read("node", node)["status"]["addresses"][0]["address"]

        for node in ("pi1", "pi2"):
            until(lambda node=node: internal_ip(node).startswith("10.95."))
        cluster.run_pods("pi2")
        cluster.apply(
            service("pooled", 80), service("published", 81, loadBalancerClass="orchestra.dev/host-ports")
        )
        public = network.public_address("vm")
        for client, host in (
            (CENTRE, public),
            ("tv", network.address("pi1")),
            ("printer", network.address("pi2")),
        ):
            for port in (30080, 81):
                until(
                    lambda a=(client, host, port): greeting_from(cluster, *a) == "pi2", what=f"{host}:{port}"
                )
        listed = until(lambda: cluster.read("service", "published")["status"]["loadBalancer"].get("ingress"))
        assert [each["ip"] for each in listed] == [public, network.address("pi1")]

        # The pool belongs to the older site, and the VM does not complain that it is not on that LAN.
        until(lambda: greeting_from(cluster, "tv", POOL_ADDRESS, 80) == "pi2")
        assert greeting_from(cluster, "printer", POOL_ADDRESS, 80) == ""
        assert "CannotAnnounce" not in cluster.cli("get", "events")
        cluster.cli("label", "node", "pi1", "node.kubernetes.io/exclude-from-external-load-balancers=")
        until(lambda: greeting_from(cluster, "printer", POOL_ADDRESS, 80) == "pi2")

        context = ssl.create_default_context(cadata=cluster.cli("cluster", "authority"))

        def verify_kubelet() -> bool:
            host = internal_ip("pi2")
            with network.entered("pi1"):
                try:
                    with socket.create_connection((host, 10250), 5) as plain:
                        context.wrap_socket(plain, server_hostname=host).close()
                except OSError:
                    return False
            return True

        until(verify_kubelet)
        share_an_image(cluster)
        move_a_volume(cluster)


def share_an_image(cluster: SitesCluster) -> None:
    folder = cluster.directory / "app"
    folder.mkdir()
    (folder / "main.py").write_text("")
    (folder / "weights").write_bytes(os.urandom(1 << 20))
    cluster.cli("push", str(folder), "app:1")
    cluster.cli("image", "pull", "app:1", "--node=pi1")
    until(lambda: "app:1" in str(cluster.read("node", "pi1")["status"].get("images")))
    # Only the other node can supply the layer now.
    for blob in (cluster.directory / "vm-master/registry/pieces").iterdir():
        if blob.stat().st_size >= 1 << 20:
            blob.unlink()
            break
    else:
        raise AssertionError("the registry has no such layer")
    cluster.cli("image", "pull", "app:1")
    listed = cluster.cli("image", "ls").splitlines()
    assert sorted(line.split()[0] for line in listed if "app:1" in line) == ["pi1", "pi2"]


def move_a_volume(cluster: SitesCluster) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec}
    pod = cluster.pod("writer", "", app="writer")
    pod["spec"] |= {
        "nodeSelector": {"kubernetes.io/hostname": "pi1"},
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    }
    pod["spec"]["containers"][0]["volumeMounts"] = [{"name": "data", "mountPath": "/mnt"}]
    cluster.apply(claim, pod)
    until(lambda: cluster.read("pod", "writer"), is_ready)
    cluster.exec("writer", "sh", "-c", "echo kept >/mnt/note")
    cluster.cli("delete", "pod", "writer")
    cluster.cli("volume", "move", "data", "--to=pi2")
    assert [each.read_text() for each in (cluster.directory / "pi2/volumes").rglob("note")] == ["kept\n"]


@pytest.mark.exhaustive
@needs("haproxy", "curl")
async def test_a_certificate_is_validated_through_the_vm(tmp_path: Path):
    (tmp_path / "pebble").mkdir()
    with SitesCluster(tmp_path, SITES[:2]) as cluster, cluster.network.entered("vm"):
        async with running(tmp_path / "pebble", int(time.time())) as pebble:
            pebble.address = cluster.network.public_address("vm")
            ports = f"--proxy-ports=80={pebble.http_port},443=443"
            await asyncio.to_thread(launch, cluster, *pebble.flags, vm_flags=(ports,))
            (tmp_path / "root.crt").write_text(pebble.manage("/roots/0"))
            await asyncio.to_thread(serve_over_https, cluster)


def serve_over_https(cluster: SitesCluster) -> None:
    manifest = (Path(__file__).parents[4] / "examples/web.yaml").read_text()
    manifest = manifest.replace("      containers:", "      nodeName: pi1\n      containers:")
    (cluster.directory / "web.yaml").write_text(manifest.replace("replicas: 3", "replicas: 1"))
    cluster.cli("apply", "-f", str(cluster.directory / "web.yaml"))
    cluster.cli("create", "ingress", "web", "--rule=web.example.org/*=web:80,tls=web")
    cluster.cli("annotate", "ingress", "web", "orchestra.dev/certificate=auto")
    resolve = f"--resolve web.example.org:443:{cluster.network.public_address('vm')}"
    curl = f"curl -sS {resolve} --cacert {cluster.directory}/root.crt https://web.example.org"

    def fetch() -> str:
        words = cluster.within(CENTRE, *curl.split())
        return subprocess.run(
            words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
        ).stdout

    until(fetch, lambda answer: "version 1" in answer)
