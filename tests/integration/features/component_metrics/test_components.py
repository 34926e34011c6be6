"""A monitoring stack's Services lead to the metrics of the scheduler, controllers, store, rules and DNS."""

import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

from orchestra.aio.prometheus import Metrics, serve_metrics
from orchestra.client import Client
from orchestra.features.component_metrics.ports import listening_hosts
from orchestra.master.settings import MasterSettings
from orchestra.objects import intstr
from orchestra.objects.components import (
    CONTROLLER_MANAGER,
    DNS,
    ETCD,
    KUBE_PROXY,
    MASTER_COMPONENTS,
    NODE_COMPONENTS,
    SCHEDULER,
    Component,
)
from orchestra.objects.kinds import ENDPOINTS, POD, SERVICE
from orchestra.pb import core, rbac
from tests.integration.clusters import PATIENT, cluster_of
from tests.needs import needs_root
from tests.scrapes import Scrape
from tests.waiting import until

# The nodes' Service rules and DNS server need root.
pytestmark = needs_root

# Resolves a name twice, and waits until it can connect to each HOST:PORT among its arguments.
PROBE = """
getent hosts kubernetes.default && getent hosts kubernetes.default
for each; do until timeout 1 bash -c "</dev/tcp/${each/:/\\/}"; do sleep 0.1; done; done
"""


class Scraper:
    """Finds targets in Endpoints and scrapes them, as Prometheus does."""

    def __init__(self, client: Client, session: aiohttp.ClientSession) -> None:
        self._client = client
        self._session = session

    async def add_service(self, component: Component) -> None:
        port = core.ServicePort(name="metrics", port=component.port, targetPort=intstr.of(component.port))
        spec = {"clusterIP": "None", "selector": {component.label: component.name}, "ports": [port]}
        metadata = {"namespace": "kube-system", "name": f"stack-{component.name}"}
        await self._client.create(core.Service(metadata=metadata, spec=spec))

    async def token(self, name: str, *rules: dict) -> str:
        """Returns the token of a new ServiceAccount with these rights."""
        metadata = {"name": name}
        await self._client.create(core.ServiceAccount(metadata={**metadata, "namespace": "default"}))
        await self._client.create(rbac.ClusterRole(metadata=metadata, rules=rules))
        role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name}
        subject = {"kind": "ServiceAccount", "name": name, "namespace": "default"}
        await self._client.create(
            rbac.ClusterRoleBinding(metadata=metadata, roleRef=role, subjects=[subject])
        )
        return await self._client.create_token("default", name)

    async def targets(self, component: Component) -> list[str]:
        listed = await self._client.list(ENDPOINTS, "kube-system")
        return [
            f"{address.ip}:{subset.ports[0].port}"
            for endpoints in listed.items
            if endpoints.metadata.name == f"stack-{component.name}"
            for subset in endpoints.subsets
            for address in subset.addresses
        ]

    async def get(self, url: str, token: str = "") -> tuple[int, str]:
        """Returns the status and the body. The status is 0 if the port is closed."""
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        try:
            async with self._session.get(url, headers=headers, ssl=False) as response:
                return response.status, await response.text()
        except aiohttp.ClientConnectionError:
            return 0, ""

    async def post(self, url: str, token: str) -> int:
        """Returns the status of a POST without a body."""
        headers = {"Authorization": f"Bearer {token}"}
        async with self._session.post(url, headers=headers, ssl=False) as response:
            return response.status

    async def scrape(self, target: str, token: str = "") -> Scrape:
        url = f"{'https' if token else 'http'}://{target}/metrics"
        _, text = await until(lambda: self.get(url, token), lambda answer: answer[0] == 200)
        return Scrape(text)


@asynccontextmanager
async def scraper_of(client: Client) -> AsyncIterator[Scraper]:
    async with aiohttp.ClientSession() as session:
        yield Scraper(client, session)


READ_METRICS = {"nonResourceURLs": ["/metrics"], "verbs": ["get"]}
READ_NODE_METRICS = {"apiGroups": [""], "resources": ["nodes/metrics"], "verbs": ["get"]}


async def test_ports_open_with_their_services_and_close_with_them() -> None:
    async with cluster_of(1) as (cluster, client), scraper_of(client) as scraper:
        assert await scraper.get("http://127.0.0.1:2381/metrics") == (0, "")
        token = await scraper.token("stack", READ_METRICS, READ_NODE_METRICS)
        targets = {}
        for component in (*MASTER_COMPONENTS, *NODE_COMPONENTS):
            await scraper.add_service(component)
        for component in (*MASTER_COMPONENTS, *NODE_COMPONENTS):
            (targets[component],) = await until(lambda component=component: scraper.targets(component))
            await scraper.scrape(targets[component], token if component.port > 10250 else "")

        # A pod reaches every target, although they all are on the machine's loopback.
        container = {"name": "c", "command": ["bash", "-ec", PROBE, "probe", *targets.values()]}
        spec = {"restartPolicy": "Never", "containers": [container]}
        await client.create(core.Pod(metadata={"namespace": "default", "name": "probe"}, spec=spec))
        await until(lambda: client.get(POD, "default", "probe"), lambda pod: pod.status.phase == "Succeeded")
        state_metrics = {"name": "state", "labels": {"app.kubernetes.io/name": "kube-state-metrics"}}
        await client.create(
            core.Service(metadata={**state_metrics, "namespace": "default"}, spec={"ports": [{"port": 80}]})
        )

        scheduler = await scraper.scrape(targets[SCHEDULER], token)
        assert scheduler.total("scheduler_schedule_attempts_total", result="scheduled") == 1
        assert (await scraper.scrape(targets[CONTROLLER_MANAGER], token)).total("workqueue_adds_total") > 0
        store = await scraper.scrape(targets[ETCD])
        assert store.total("etcd_server_has_leader") == 1
        assert store.total("etcd_disk_wal_fsync_duration_seconds_count") > 0
        dns = await scraper.scrape(targets[DNS])
        assert dns.total("coredns_dns_requests_total") == dns.total("coredns_dns_responses_total") > 0
        assert dns.total("coredns_cache_hits_total") > 0
        await until(
            lambda: scraper.scrape(targets[KUBE_PROXY]),
            lambda found: found.total("kubeproxy_network_programming_duration_seconds_count") > 0,
        )

        without_rights = await scraper.token("nobody")
        for component in (SCHEDULER, CONTROLLER_MANAGER):
            url = f"https://{targets[component]}/metrics"
            statuses = [(await scraper.get(url, each))[0] for each in ("", "made-up", without_rights)]
            assert statuses == [401, 401, 403]
            assert (await scraper.get(f"https://{targets[component]}/api/v1/pods", token))[0] == 404

        # Only a scraper that also gets them from kube-state-metrics loses the states of objects.
        assert await scraper.post(f"https://{cluster.server}/api/v1/namespaces", token) == 403
        for_stack = await scraper.scrape(cluster.server, token)
        assert "kube_pod_status_phase" not in for_stack.names
        assert for_stack.total("apiserver_request_total", verb="POST", resource="namespaces") == 1
        for_own_job = await scraper.scrape(cluster.server, await scraper.token("own-job", READ_METRICS))
        assert {"kube_pod_status_phase", "etcd_server_is_leader"} <= for_own_job.names
        assert for_own_job.total("apiserver_request_total", verb="CREATE", resource="namespaces") == 1

        # A pod that needs one of the ports has it for as long as the pod exists.
        ports = [{"containerPort": DNS.port, "hostPort": DNS.port}]
        spec = {
            "hostNetwork": True,
            "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "c", "command": ["sleep", "600"], "ports": ports}],
        }
        await client.create(core.Pod(metadata={"namespace": "default", "name": "own-dns"}, spec=spec))
        await until(lambda: scraper.get(f"http://{targets[DNS]}/"), lambda answer: not answer[0])
        await client.delete(POD, "default", "own-dns")
        await scraper.scrape(targets[DNS])

        for component, target in targets.items():
            await client.delete(SERVICE, "kube-system", f"stack-{component.name}")
            await until(lambda target=target: scraper.get(f"http://{target}/"), lambda answer: not answer[0])


@pytest.mark.parametrize("wildcard", ["0.0.0.0", "[::]"])
async def test_etcds_port_has_both_ip_families_like_the_api(wildcard: str, tmp_path: Path) -> None:
    settings = MasterSettings(
        name="m1", data_dir=tmp_path, node_eviction_grace_ms=1000, listen=f"{wildcard}:7070"
    )

    async def read() -> Metrics:
        return Metrics()

    async with AsyncExitStack() as stack:
        session = await stack.enter_async_context(aiohttp.ClientSession())
        port = 0
        for host in listening_hosts(settings, ETCD):
            port = await stack.enter_async_context(serve_metrics(f"{host}:{port}", read))
        for host in ("127.0.0.1", "[::1]") if socket.has_dualstack_ipv6() else ("127.0.0.1",):
            async with session.get(f"http://{host}:{port}/metrics") as response:
                assert response.status == 200


@pytest.mark.exhaustive
async def test_targets_follow_the_leader() -> None:
    async with (
        cluster_of(1, masters=3, keep=False, master_flags=[PATIENT]) as (cluster, client),
        scraper_of(client) as scraper,
    ):
        token = await scraper.token("own-job", READ_METRICS)
        for component in MASTER_COMPONENTS:
            await scraper.add_service(component)
        for running in (3, 2):
            leader = await cluster.leader()
            if running == 2:
                cluster.kill_machine(leader)
                leader = await cluster.leader(but=leader.name)
            server = cluster.servers[leader.name]
            target = f"{server.partition(':')[0]}:{CONTROLLER_MANAGER.port}"
            await until(lambda: scraper.targets(CONTROLLER_MANAGER), [target].__eq__)
            assert "replicaset" in (await scraper.scrape(target, token)).values_of("workqueue_depth", "name")
            members = await until(lambda: scraper.targets(ETCD), lambda found, n=running: len(found) == n)
            stores = [await scraper.scrape(each) for each in members]
            assert sum(each.total("etcd_server_is_leader") for each in stores) == 1
            assert all(each.total("etcd_network_peer_received_bytes_total") > 0 for each in stores)
            api = await scraper.scrape(server, token)
            assert api.total("kubernetes_build_info") == api.total("etcd_server_is_leader") == 1
