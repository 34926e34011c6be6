"""The agent of n1 while its site is cut off, on virtual time. n1 and n2 are at home, and n3 is not."""

import asyncio
import contextlib
from pathlib import Path

import pytest

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.network.endpoint_conditions import is_ready
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery
from orchestra_agent.features.mesh.sites import SiteSupport
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.masters.session.registration import Registration
from orchestra_agent.network.netd.client import Netd
from orchestra_agent.network.netd.proxy_client import ProxyClient
from orchestra_agent.network.node_network import NetworkListener, NodeNetwork
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL
from orchestra_agent.network.userspace_proxy.proxy import NodePortProxy
from orchestra_agent.node.address import NodeAddress
from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.settings import AgentSettings
from tests.unit.agents.masters.session.peers import EmptyHandler, MasterStream

SITES = {"n1": "home", "n2": "home", "n3": "cloud"}


def now_ns() -> int:
    return int((asyncio.get_running_loop().time() + 1) * NS_PER_SECOND)


class Agent:
    """The parts of one agent process. Its node has one Service, with an endpoint on each node."""

    def __init__(self, folder: Path, lease_until_ns: int = 0) -> None:
        self.folder = folder
        # The master's end of the session, or None while the site is cut off.
        self.stream: MasterStream | None = None
        self.is_cut_off = True
        self.registration = Registration(now_ns)
        self.registration.lease_until_ns = lease_until_ns
        self.session = MasterSession(
            ["m1:1"], EmptyHandler(), dial=self._dial, registration=self.registration
        )
        settings = AgentSettings("n1", [], folder, network="host")
        catalog = ServiceCatalog()
        netd = Netd("n1", SpawnerFiles(folder), catalog)
        proxy = NodePortProxy("n1", "127.0.0.1", catalog, ProxyClient(netd))
        listener = NetworkListener(*[print] * 7)
        self.network = NodeNetwork(
            settings, LocalRuntime(None), NodeAddress("", []), netd, proxy, None, listener
        )
        for name, site in SITES.items():
            self.network.topology.nodes[name] = wire.NodeNetwork(name=name, site=site)
        self.network.catalog.set_service(core.Service(metadata={"namespace": "default", "name": "web"}))
        self.receive_endpoints(*SITES)

    @contextlib.asynccontextmanager
    async def _dial(self, master: str):
        if self.is_cut_off:
            raise ConnectionRefusedError
        self.stream = MasterStream()
        yield self.stream

    @contextlib.asynccontextmanager
    async def running(self, boot_id: str = "boot", *, connects_first: bool = False):
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self.session.run())]
            if connects_first:
                await self.connect()
            sites = SiteSupport("n1", self.session, self.network, self.folder, boot_id)
            tasks.append(group.create_task(sites.run()))
            yield sites
            for task in tasks:
                task.cancel()

    async def connect(self) -> None:
        self.is_cut_off = False
        await self.registration.wait_for_change(self.registration.version)
        assert self.session.connected

    def receive_endpoints(self, *ready_nodes: str) -> None:
        metadata = {"namespace": "default", "name": "web-1", "labels": {SERVICE_NAME_LABEL: "web"}}
        slice_ = discovery.EndpointSlice(metadata=metadata, addressType="IPv4")
        for name in SITES:
            conditions = {"ready": name in ready_nodes}
            slice_.endpoints.add(addresses=[f"10.0.0.{name[1]}"], nodeName=name, conditions=conditions)
        self.network.catalog.set_slice(slice_)

    def ready_nodes(self) -> list[str]:
        (slice_,) = self.network.catalog.slices(("default", "web"))
        return [each.nodeName for each in slice_.endpoints if is_ready(each)]

    async def lose_paths_to(self, *nodes: str) -> None:
        self.network.pods.rules.set_unreachable_nodes(set(nodes))
        await asyncio.sleep(1)


async def test_a_restarted_agent_avoids_the_unreachable_nodes_until_a_master_has_synced_it(tmp_path):
    first = Agent(tmp_path)
    async with first.running():
        await first.lose_paths_to("n3")
        assert first.ready_nodes() == ["n1", "n2"]
    second = Agent(tmp_path)
    async with second.running():
        assert second.ready_nodes() == ["n1", "n2"]
        second.session.synced.set()
        await asyncio.sleep(2)
        assert second.ready_nodes() == list(SITES)


async def test_the_leader_is_told_only_of_silent_nodes_at_this_site(tmp_path):
    agent = Agent(tmp_path)
    async with agent.running(connects_first=True):
        await agent.lose_paths_to("n2", "n3")
        while not (heartbeat := (await agent.stream.hear("heartbeat")).heartbeat).silent_neighbors:
            pass
        assert heartbeat.silent_neighbors == ["n2"]


async def test_the_sites_endpoints_stay_ready_for_a_while_after_a_cut(tmp_path):
    agent = Agent(tmp_path)
    async with agent.running(connects_first=True):
        await asyncio.sleep(1)
        agent.is_cut_off = True
        agent.stream.cancel()
        await asyncio.sleep(5)
        await agent.connect()
        agent.receive_endpoints("n3")
        await asyncio.sleep(25)
        assert agent.ready_nodes() == list(SITES)
        await asyncio.sleep(10)
        assert agent.ready_nodes() == ["n3"]


async def test_nothing_is_corrected_once_the_cluster_has_one_site_again(tmp_path):
    agent = Agent(tmp_path)
    async with agent.running() as sites:
        await agent.lose_paths_to("n2")
        assert (agent.network.catalog.site_nodes, agent.ready_nodes()) == ({"n1", "n2"}, ["n1", "n3"])
        agent.network.topology.nodes["n3"].site = "home"
        sites.topology_changed()
        await asyncio.sleep(1)
        assert (agent.network.catalog.site_nodes, agent.ready_nodes()) == (set(), list(SITES))


@pytest.mark.parametrize("event", ["restart", "reboot", "damaged file", "new spawner"])
async def test_only_a_restart_of_the_agent_resumes_the_site_lease(tmp_path, event):
    first = Agent(tmp_path)
    first.registration.on_welcome("m1:1", lease_ms=30_000)
    first.registration.renew_lease(now_ns(), site_lease=wire.SiteLease(duration_ms=900_000))
    async with first.running():
        await asyncio.sleep(10)
    if event == "damaged file":
        (tmp_path / "site-lease").write_bytes(b"\xff")
    elif event == "new spawner":
        # This process must delete the terms, because the next one could not tell that they are outdated.
        async with Agent(tmp_path, lease_until_ns=0).running():
            pass
    second = Agent(tmp_path, first.registration.lease_until_ns)
    async with second.running("next boot" if event == "reboot" else "boot"):
        assert (second.registration.site_lease is not None) == (event == "restart")
