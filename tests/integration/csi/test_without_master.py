"""The agent's CSI code with a real driver, while no master is reachable, or while the test plays the master."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NoReturn

import pytest

from orchestra.aio.rpc.contract import Code
from orchestra.aio.supervisor import Supervisor
from orchestra.base.clock import SystemClock
from orchestra.base.errors import Unavailable
from orchestra.objects.volumes.csi import attachment_name
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, storage
from orchestra_agent.masters.identity.node_identity import NodeIdentity
from orchestra_agent.node.kubelet_root import KubeletRoot
from orchestra_agent.plugins.contract import Plugin, PluginRefused
from orchestra_agent.pod_model.spec.configs import NotKnownYet
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.csi import context, publishing
from orchestra_agent.volumes.csi.dependencies import CsiDependencies
from orchestra_agent.volumes.csi.manager import CsiManager
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.stats import VolumeStats
from tests.csi_driver import CsiDriver
from tests.needs import needs_root
from tests.waiting import until

pytestmark = needs_root

_NAME = "test.example"
_POD = core.Pod(
    metadata={"name": "user", "namespace": "default", "uid": "uid"},
    spec={"volumes": [{"name": "data", "volumeSource": {"persistentVolumeClaim": {"claimName": "data"}}}]},
)
_VOLUME = storage.PersistentVolume(
    metadata={"name": "pv"},
    spec={
        "persistentVolumeSource": {"csi": {"driver": _NAME, "volumeHandle": "disk"}},
        "claimRef": {"namespace": "default", "name": "data"},
    },
)


async def _no_api() -> NoReturn:
    raise Unavailable("no master answers")


@dataclass
class Node:
    """A `CsiManager`, and what it has sent to the master."""

    folder: Path
    driver: CsiDriver
    catalog: VolumeCatalog = field(default_factory=VolumeCatalog)
    is_connected: bool = False
    lists: list[wire.VolumesInUse] = field(default_factory=list)
    events: list[str] = field(default_factory=list)

    async def start(self, supervisor: Supervisor) -> None:
        self.manager = await CsiManager.restored(
            CsiDependencies(
                "n1",
                KubeletRoot.of(self.folder),
                self.folder / "csi",
                self.catalog,
                SystemClock(),
                NodeIdentity(AgentSettings(name="n1", masters=(), data_dir=self.folder)),
                api=_no_api,
                is_connected=lambda: self.is_connected,
                send_volumes_in_use=self.lists.append,
                record=lambda about, kind, reason, message: self.events.append(f"{reason}: {message}"),
            )
        )
        supervisor.start("csi", self.manager)
        await self.register(_NAME, "1.0.0")
        self.receive(persistent_volume=_VOLUME)

    async def register(self, name: str, version: str) -> None:
        endpoint = self.folder / "kubelet/plugins" / _NAME / "csi.sock"
        await self.manager.registry.register(Plugin("CSIPlugin", name, endpoint, (version,), Path(name)))

    def receive(self, *, synced: bool = False, **update: Any) -> None:
        self.catalog.handle(
            wire.Orders(orders=[wire.Order(object=wire.OrderedObject(**update))], synced=synced)
        )

    def declare(self, **spec: Any) -> None:
        csi_driver = storage.CSIDriver(metadata={"name": _NAME}, spec={"attachRequired": False, **spec})
        self.receive(csi_driver=csi_driver.SerializeToString())

    def provide(self) -> Path | str:
        """Returns the volume's path, or else the pod's error, which is "" while there is none."""
        try:
            return self.manager.provide(_POD, _VOLUME, lambda: None)
        except NotKnownYet:
            return ""
        except VolumeFailure as error:
            return str(error)

    async def mounted(self) -> Path:
        return await until(self.provide, lambda outcome: isinstance(outcome, Path))

    async def failure(self, text: str) -> None:
        await until(self.provide, lambda outcome: text in str(outcome))


@pytest.fixture
async def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    monkeypatch.setattr(publishing, "REPUBLISH_SECONDS", 0.01)
    monkeypatch.setattr(publishing, "_ATTACH_PATIENCE_SECONDS", 0.01)
    async with (
        CsiDriver(_NAME, tmp_path, kubelet=tmp_path / "kubelet") as driver,
        Supervisor("test") as tasks,
    ):
        node = Node(tmp_path, driver)
        await node.start(tasks)
        yield node
        node.manager.release(_POD)
        await until(lambda: not list(tmp_path.glob("csi/*.json")) and not driver.mounts())
        assert not driver.violations


async def test_an_attached_volume_is_mounted_only_after_the_master_has_confirmed_its_use(node: Node) -> None:
    attachment = storage.VolumeAttachment(
        metadata={"name": attachment_name(_NAME, "disk", "n1")}, status={"attached": True}
    )
    node.receive(volume_attachment=attachment.SerializeToString())
    await node.failure("no master can be reached")
    node.is_connected = True
    node.receive(synced=True)
    await node.failure("status.volumesInUse")
    assert not node.driver.calls
    node.receive(volumes_in_use_stored=node.lists[-1].id)
    await node.mounted()
    assert [list(each.names) for each in node.lists] == [[f"kubernetes.io/csi/{_NAME}^disk"]]


async def test_a_volume_that_was_detached_meanwhile_is_staged_afresh(node: Node) -> None:
    def attach(uid: str) -> None:
        metadata = {"name": attachment_name(_NAME, "disk", "n1"), "uid": uid}
        attachment = storage.VolumeAttachment(metadata=metadata, status={"attached": True})
        node.receive(volume_attachment=attachment.SerializeToString(), synced=True)

    node.is_connected = True
    attach("first")
    node.receive(volumes_in_use_stored=1)
    earlier = core.Pod(metadata={"uid": "earlier"}, spec=_POD.spec)
    await until(
        lambda: node.manager.provide(earlier, _VOLUME, lambda: None), retry_on=(NotKnownYet, VolumeFailure)
    )
    attach("second")
    node.driver.fail("NodeUnpublishVolume", Code.INTERNAL, times=1)
    node.manager.release(earlier)
    await node.mounted()
    assert node.driver.sequence()[2:] == ["Unpublish", "Unpublish", "Unstage", "Stage", "Publish"]


async def test_a_volume_that_is_detached_during_a_slow_stage_is_not_published(node: Node) -> None:
    metadata = {"name": attachment_name(_NAME, "disk", "n1")}
    attachment = storage.VolumeAttachment(metadata=metadata, status={"attached": True})
    node.is_connected = True
    node.receive(volume_attachment=attachment.SerializeToString(), synced=True)
    node.receive(volumes_in_use_stored=1)
    with node.driver.holding("NodeStageVolume"):
        node.provide()
        await node.driver.wait_for("NodeStageVolume")
        attachment.metadata.deletionTimestamp.seconds = 1
        node.receive(volume_attachment=attachment.SerializeToString())
    outcome = await until(node.provide)
    assert "is being detached" in str(outcome)
    assert node.driver.sequence() == ["Stage"]


async def test_a_failed_republish_leaves_the_volume_mounted(node: Node) -> None:
    node.declare(requiresRepublish=True)
    path = await node.mounted()
    await node.driver.wait_for("NodePublishVolume", 3)
    node.driver.fail("NodePublishVolume", Code.INTERNAL)
    await until(lambda: node.events)
    assert node.events[0].startswith('FailedMount: MountVolume.SetUp failed for volume "pv": rpc error')
    assert str(path) in node.driver.mounts()
    assert len(node.driver.requests("NodeStageVolume")) == 1


async def test_files_that_a_driver_leaves_behind_are_not_deleted(node: Node) -> None:
    node.declare()
    path = await node.mounted()
    node.driver.lose_mounts()
    (path / "data").write_text("the only copy")
    node.driver.fail("NodeUnpublishVolume", Code.NOT_FOUND)
    node.manager.release(_POD)
    await until(lambda: node.events)
    assert "is not mounted but has files" in node.events[0]
    assert (path / "data").read_text() == "the only copy"
    (path / "data").unlink()


async def test_a_volume_that_is_still_mounted_is_not_given_up(node: Node) -> None:
    node.declare()
    await node.mounted()
    node.driver.fail("NodeUnpublishVolume", Code.NOT_FOUND, times=1)
    node.manager.release(_POD)
    await node.manager.wait_until_unpublished("uid")
    assert "the driver has left" in node.events[0]
    assert len(node.driver.requests("NodeUnpublishVolume")) == 2


async def test_usage_is_cached_and_a_hanging_driver_delays_nobody(node: Node) -> None:
    node.declare()
    (await node.mounted() / "file").write_text("12345")
    with node.driver.holding("NodeGetVolumeStats"):
        assert await asyncio.gather(*(node.manager.volume_stats(_POD) for _ in range(3))) == [{}] * 3
    stats = await until(lambda: node.manager.volume_stats(_POD))
    assert stats == {"data": VolumeStats(1 << 20, (1 << 20) - 5, 5, 100, 99, 1)}
    assert len(node.driver.requests("NodeGetVolumeStats")) == 1


@pytest.mark.parametrize(
    ("name", "version"), [("../escape", "1.0.0"), ("", "1.0.0"), ("old.example", "0.3.0")]
)
async def test_an_invalid_driver_is_refused(node: Node, name: str, version: str) -> None:
    with pytest.raises(PluginRefused):
        await node.register(name, version)


async def test_a_damaged_record_is_set_aside(tmp_path: Path) -> None:
    (tmp_path / "csi").mkdir()
    (tmp_path / "csi/volume.json").write_text('{"driver": ')
    async with (
        CsiDriver(_NAME, tmp_path, kubelet=tmp_path / "kubelet") as driver,
        Supervisor("test") as tasks,
    ):
        await Node(tmp_path, driver).start(tasks)
    assert [path.name for path in tmp_path.glob("csi/*")] == ["volume.damaged"]


async def test_a_call_that_hangs_is_reported_before_its_deadline(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(context, "SLOW_SECONDS", 0.01)
    node.declare()
    with node.driver.holding("NodePublishVolume"):
        await node.failure('MountVolume.SetUp for volume "pv" has not finished')
    await node.mounted()
    with node.driver.holding("NodeUnpublishVolume"):
        node.manager.release(_POD)
        await until(lambda: node.events)
    assert node.events[0].startswith('FailedUnMount: UnmountVolume.TearDown for volume "pv" has not finished')
