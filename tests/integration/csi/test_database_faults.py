"""A database on an attachable CSI volume survives each kind of failure at each step of the volume's move.

The database starts on the node n1, and is then moved to n2. The driver carries out one call of that move but
holds its response, and the failure happens at that moment.
"""

import asyncio
import contextlib
import math
from collections.abc import AsyncIterator, Collection, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import NODE, POD, STATEFUL_SET, VOLUME_ATTACHMENT
from orchestra.pb import core
from tests.conformance.claims import claim, volume
from tests.conformance.place import Place, is_deleting, is_ready
from tests.csi_driver import CsiDriver
from tests.integration.clusters import PATIENT, cluster_of
from tests.integration.csi import database
from tests.integration.csi.attacher import run_attacher
from tests.integration.link_faults import breakable_network, cut_off, heal
from tests.needs import needs, needs_root
from tests.variants import exhaustive_except
from tests.waiting import until

pytestmark = [needs_root, needs("redis-server", "ip", "nft")]

_DRIVER = "test.example"
_METHODS = {"attach": "ControllerPublishVolume", "stage": "NodeStageVolume", "publish": "NodePublishVolume"}
# A node loses either its power, or only its network.
_NODE_LOSSES = ("power", "network")
_CASES = [
    *(f"{loss}-{step}" for loss in ("agent", "driver", "leader", *_NODE_LOSSES) for step in _METHODS),
    *(f"{loss}-running" for loss in _NODE_LOSSES),
]


@dataclass(frozen=True, slots=True)
class Site:
    """A cluster with the database, and the instances of the driver."""

    place: Place
    # By the name of their node. The instance "controller" serves the attacher.
    drivers: dict[str, CsiDriver]
    writer: database.Writer

    @property
    def cluster(self) -> LocalCluster:
        return self.place.cluster

    async def allow_only(self, node: str) -> None:
        """Cordons the other node."""
        for name in self.cluster.agents:
            await self.place.patch(NODE, name, {"spec": {"unschedulable": name != node}})

    async def start_move(self, node: str) -> None:
        await self.allow_only(node)
        await self.place.delete(POD, database.POD_NAME)

    async def check_database(self, node: str) -> None:
        """Waits until the database accepts writes on a node, and checks that it has lost none."""

        def is_there(pod: core.Pod) -> bool:
            return pod.spec.nodeName == node and is_ready(pod) and not is_deleting(pod)

        (pod,) = await self.place.until_all(POD, lambda pods: any(map(is_there, pods)))
        await self.writer.check(pod.metadata.uid)

    async def until_released(self, node: str) -> None:
        """Waits until nothing of the volume is left on a node."""
        await self.place.until(NODE, node, lambda found: not found.status.volumesInUse)
        await self.place.until_all(
            VOLUME_ATTACHMENT, lambda found: all(each.spec.nodeName != node for each in found)
        )
        assert not self.drivers[node].mounts()
        assert not list((self.cluster.data_dir / node).glob("csi/*"))


@pytest.fixture(autouse=True)
def own_network() -> Iterator[None]:
    with breakable_network():
        yield


@contextlib.asynccontextmanager
async def _site(folder: Path, loss: str) -> AsyncIterator[Site]:
    options = {
        "masters": 3 if loss == "leader" else 1,
        "master_flags": ["--node-lease=9s"] if loss in _NODE_LOSSES else [PATIENT, "--node-lease=1h"],
        "agent_flags": ["--images=ignore", "--network=host"],
    }
    async with (
        cluster_of(2, keep=False, **options) as (cluster, client),
        contextlib.AsyncExitStack() as stack,
    ):
        kubelets = {name: cluster.data_dir / name / "kubelet" for name in cluster.agents}
        drivers = {
            name: await stack.enter_async_context(CsiDriver(_DRIVER, folder, kubelet=path, node_id=name))
            for name, path in (kubelets | {"controller": folder}).items()
        }
        writer = database.Writer(drivers["controller"].folder("disk"))
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(run_attacher(client, folder / "plugins" / _DRIVER / "csi.sock")),
                group.create_task(writer.run()),
                group.create_task(_fail_at_violation(drivers.values())),
            ]
            yield Site(Place(client, cluster, "default"), drivers, writer)
            for task in tasks:
                task.cancel()
        assert not _violations(drivers.values())


def _violations(drivers: Collection[CsiDriver]) -> list[str]:
    return [violation for each in drivers for violation in each.violations]


async def _fail_at_violation(drivers: Collection[CsiDriver]) -> None:
    """The driver refuses such a call, so the test would otherwise only wait in vain."""
    violations = await until(lambda: _violations(drivers), seconds=math.inf)
    raise AssertionError(violations)


@contextlib.asynccontextmanager
async def _move_to_n2(site: Site, step: str) -> AsyncIterator[None]:
    """Moves the database as far as `step`, and lets it continue after the `with` block."""
    if step == "running":
        await site.start_move("n2")
        await site.check_database("n2")
        yield
        return
    driver = site.drivers["controller" if step == "attach" else "n2"]
    method = _METHODS[step]
    earlier_calls = len(driver.requests(method))
    with driver.holding(method, only_response=True):
        await site.start_move("n2")
        await driver.wait_for(method, earlier_calls + 1)
        yield


async def _lose_process(site: Site, loss: str, step: str) -> None:
    """The move finishes once the agent or the driver is back, or another master leads."""
    cluster = site.cluster
    async with _move_to_n2(site, step):
        if loss == "agent":
            cluster.kill(cluster.agents["n2"])
        elif loss == "leader":
            cluster.kill(await cluster.leader())
        else:
            for driver in site.drivers.values():
                await driver.stop()
    if loss == "agent":
        await cluster.restart(cluster.agents["n2"])
    elif loss == "driver":
        for driver in site.drivers.values():
            await driver.start()


async def _lose_node(site: Site, loss: str, step: str) -> None:
    """The database returns to n1 without the help of n2, and moves to n2 again when that node is back."""
    cluster = site.cluster
    agent = cluster.agents["n2"]
    driver = site.drivers["n2"]
    async with _move_to_n2(site, step):
        await site.allow_only("n1")
        if loss == "power":
            cluster.kill_machine(agent)
            await driver.stop()
            driver.lose_mounts()
        else:
            cut_off(agent.pid, cluster.server)
    await site.check_database("n1")
    if loss == "power":
        await cluster.restart(agent)
        await driver.start()
    else:
        heal()
    await site.place.until(NODE, "n2", is_ready)
    await site.until_released("n2")
    await site.check_database("n1")
    await site.start_move("n2")


@pytest.mark.parametrize("case", exhaustive_except({"driver-publish"}, _CASES))
async def test_no_acknowledged_write_is_lost(tmp_path: Path, case: str) -> None:
    loss, step = case.split("-")
    async with _site(tmp_path, loss) as site:
        await site.allow_only("n1")
        await site.place.create(
            volume("disk", csi={"driver": _DRIVER, "volumeHandle": "disk"}),
            claim(volumeName="disk", storageClassName=""),
        )
        await site.place.create(database.stateful_set())
        await site.check_database("n1")

        await (_lose_node if loss in _NODE_LOSSES else _lose_process)(site, loss, step)
        await site.check_database("n2")

        await site.place.delete(STATEFUL_SET, database.NAME)
        await site.place.gone(POD, database.POD_NAME)
        for node in site.cluster.agents:
            await site.until_released(node)
        await until(lambda: not list(tmp_path.glob("attached/disk/*")))
