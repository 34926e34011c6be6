"""The controller of mirrored volumes on a store in memory, with `placement.py`. The test plays the agents."""

import asyncio

import pytest

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.base.errors import NotFound
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.control.controllers.framework.runner import Controller
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.scheduling.algorithm.fit_check import why_unplaced
from orchestra.features.drbd.control.reconciler import MirrorsReconciler
from orchestra.informers import Informers
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, POD
from orchestra.objects.network.sites import SITE_LABEL
from orchestra.objects.nodes.disk_failure import DISK_FAILURE, DISK_HUNG, DISK_READ_ONLY, FILE_SYSTEM_ERRORS
from orchestra.objects.pods.fencing import AT_MOST_ONE, PINNED
from orchestra.objects.volumes.copies import COPIES
from orchestra.objects.volumes.drbd import (
    IN_SYNC,
    OVERWRITTEN_ON,
    Mirror,
    read_mirror,
    why_not_redundant,
    write_mirror,
)
from orchestra.pb import core, storage
from orchestra.pb.mirrors_v1_pb2 import MirrorReport, MirrorReports
from tests.conformance import claims
from tests.conformance.place import message
from tests.memory_store import MemoryStore
from tests.unit.apiserver.admission.test_policies import enforce, policy, rule
from tests.unit.control.controllers.cluster import RecordedEvents
from tests.virtual_loop import UnsteadyClock

NODES = ("n1", "n2", "n3")
REDUNDANT = Mirror(state=IN_SYNC, peer="n2", is_formatted=True)


class Cluster:
    """Three nodes. Volumes begin on n1."""

    def __init__(self):
        self.clock = UnsteadyClock(SystemClock())
        self.objects = ObjectStore(MemoryStore(), clock=self.clock)
        self.liveness = Liveness()

    async def add_volume(self, name, mirror):
        claim = message(claims.claim(name, volumeName=name, storageClassName="mirrored"))
        claim.metadata.namespace = "default"
        ref = {"namespace": "default", "name": name, "uid": (await self.objects.create(claim)).metadata.uid}
        path = {"path": f"volumes/{name}/data"}
        volume = message(claims.volume(name, "n1", local=path, storageClassName="mirrored", claimRef=ref))
        volume.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
        write_mirror(volume, mirror)
        await self.objects.create(volume)

    async def add_pod(self, names, node="n1", annotations=None, selector=None):
        owner = {"controller": True, "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "u"}
        pod = core.Pod(
            metadata={
                "namespace": "default",
                "name": "db",
                "ownerReferences": [owner],
                "annotations": annotations,
            },
            spec={
                "nodeName": node,
                "nodeSelector": selector,
                "containers": [{"name": "c", "command": ["true"]}],
            },
        )
        for name in names:
            pod.spec.volumes.add(name=name).volumeSource.persistentVolumeClaim.claimName = name
        await self.objects.create(pod)

    async def volume(self, name):
        return await self.objects.get(PERSISTENT_VOLUME, "", name)

    async def nodes_of(self, name):
        volume = await self.volume(name)
        return volumes.node_of(volume), read_mirror(volume).peer

    async def report(self, node, names, condition=MirrorReport.BUSY, **fields):
        """Reports on the current records of these volumes."""
        reports = MirrorReports()
        for name in names:
            volume = await self.volume(name)
            serial = read_mirror(volume).serial
            report = MirrorReport(
                serial=serial, condition=condition, used_link=1, is_consistent=True, **fields
            )
            reports.volumes[volume.metadata.uid].CopyFrom(report)
        self.liveness.record_mirror_reports(node, "", reports.SerializeToString(), self.clock.monotonic_ns())
        await asyncio.sleep(0.1)

    async def fail_disk(self, name: str, reason: str) -> None:
        condition = core.NodeCondition(type=DISK_FAILURE, status="True", reason=reason, message="sda")
        await self.objects.mutate(
            NODE, "", name, lambda node: node.status.conditions.append(condition), subresource="status"
        )
        await asyncio.sleep(0.1)

    def lose(self, node):
        self.liveness.disconnected(node, None, self.clock.monotonic_ns())


@pytest.fixture
async def cluster():
    made = Cluster()
    await made.objects.ensure_namespaces()
    conditions = [{"type": each, "status": "True"} for each in ("Ready", volumes.MIRRORS_SUPPORTED)]
    for name in NODES:
        await made.objects.create(core.Node(metadata={"name": name}, status={"conditions": conditions}))
        made.liveness.connected(name, "", made.clock.monotonic_ns())
    informers = Informers(made.objects)
    events = RecordedEvents()
    context = ControllerContext(
        made.objects,
        informers,
        made.liveness,
        lambda _: events,
        made.clock,
        ControllerSettings(),
        PodLoads(made.clock),
    )
    controller = Controller("volume-mirrors", MirrorsReconciler(context, why_unplaced), 4)
    leader = Supervisor("leader")
    leader.start("informers", informers.run)
    leader.start("mirrors", controller.run)
    # By now, the agents no longer count as having just reconnected.
    await asyncio.sleep(30)
    yield made
    await leader.stop()


async def test_admission_policies_and_webhooks_cannot_block_a_failover(cluster):
    await cluster.add_volume("a", REDUNDANT)
    await cluster.report("n2", "a", disconnected_ms=0)
    await enforce(cluster.objects, policy("false", match={"resourceRules": [rule("persistentvolumes")]}))
    cluster.lose("n1")
    await asyncio.sleep(5)
    assert await cluster.nodes_of("a") == ("n2", "n1")


async def test_both_volumes_of_a_pod_fail_over_and_the_pod_is_removed_after_17_seconds(cluster):
    for name in "ab":
        await cluster.add_volume(name, REDUNDANT)
    await cluster.add_pod("ab", annotations={AT_MOST_ONE: PINNED})
    await cluster.report("n2", "ab", disconnected_ms=0)
    cluster.lose("n1")
    await asyncio.sleep(2.5)
    assert await cluster.nodes_of("a") == ("n1", "n2")
    await asyncio.sleep(2)
    assert await cluster.nodes_of("a") == await cluster.nodes_of("b") == ("n2", "n1")
    await cluster.report("n2", "ab", MirrorReport.READY, is_mounted=True, disconnected_ms=1000)
    await asyncio.sleep(15.5)
    assert await cluster.objects.get(POD, "default", "db")
    await asyncio.sleep(2)
    with pytest.raises(NotFound):
        await cluster.objects.get(POD, "default", "db")


@pytest.mark.parametrize(
    ("other", "annotations", "why"),
    [
        (
            Mirror(peer="n2", is_formatted=True),
            {AT_MOST_ONE: PINNED},
            "which has no up-to-date copy on node n2",
        ),
        (REDUNDANT, {}, 'pod "db" has not been evicted from node n1'),
    ],
)
async def test_a_volume_stays_if_its_pod_could_not_follow(cluster, other, annotations, why):
    await cluster.add_volume("a", REDUNDANT)
    await cluster.add_volume("b", other)
    await cluster.add_pod("ab", annotations=annotations)
    await cluster.report("n2", "ab", disconnected_ms=0)
    cluster.lose("n1")
    await asyncio.sleep(60)
    assert await cluster.nodes_of("a") == ("n1", "n2")
    assert why in why_not_redundant(await cluster.volume("a"))


@pytest.mark.parametrize(("remote", "peer"), [("n2", "n3"), ("n3", "n2")])
async def test_the_volumes_of_a_pod_get_the_same_peer_at_the_same_site(cluster, remote, peer):
    await cluster.objects.mutate(
        NODE, "", remote, lambda node: node.metadata.labels.update({SITE_LABEL: "far"})
    )
    await cluster.add_volume("a", Mirror())
    await cluster.add_volume("b", Mirror(peer=remote))
    await cluster.add_pod("ab")
    await cluster.report("n1", "ab")
    await asyncio.sleep(2)
    assert await cluster.nodes_of("a") == await cluster.nodes_of("b") == ("n1", peer)


async def test_a_volume_is_handed_over_if_its_waiting_pod_cannot_start_on_a_cordoned_primary(cluster):
    await cluster.add_volume("a", REDUNDANT)
    await cluster.objects.mutate(NODE, "", "n1", lambda node: setattr(node.spec, "unschedulable", True))
    await cluster.add_pod("a", node="")
    for condition in (MirrorReport.SYNCED, MirrorReport.RELEASED):
        await cluster.report("n2", "a")
        await cluster.report("n1", "a", condition)
    assert await cluster.nodes_of("a") == ("n2", "n1")


async def test_the_volume_of_a_pod_that_is_tied_to_its_node_gets_a_peer_that_no_taint_reserves(cluster):
    await cluster.objects.mutate(NODE, "", "n1", lambda node: node.metadata.labels.update(stick="zigbee"))
    for name in ("n2", "n3"):
        await cluster.objects.mutate(
            NODE, "", name, lambda node: node.spec.taints.append(core.Taint(key="gpu", effect="NoSchedule"))
        )
    await cluster.add_volume("a", Mirror())
    await cluster.add_pod("a", selector={"stick": "zigbee"})
    await cluster.report("n1", "a")
    assert await cluster.nodes_of("a") == ("n1", "")
    await cluster.objects.mutate(NODE, "", "n3", lambda node: node.spec.ClearField("taints"))
    await asyncio.sleep(2)
    assert await cluster.nodes_of("a") == ("n1", "n3")


@pytest.mark.parametrize("allowed", ["n2", "n3"])
async def test_the_peer_is_in_the_allowed_topologies_of_the_class(cluster, allowed):
    await cluster.objects.mutate(NODE, "", allowed, lambda node: node.metadata.labels.update(disk="ssd"))
    await cluster.objects.create(
        storage.StorageClass(
            metadata={"name": "mirrored"},
            provisioner=volumes.PROVISIONER,
            allowedTopologies=[{"matchLabelExpressions": [{"key": "disk", "values": ["ssd"]}]}],
        )
    )
    await cluster.add_volume("a", Mirror())
    await cluster.report("n1", "a")
    assert await cluster.nodes_of("a") == ("n1", allowed)


async def test_a_blocked_primary_gets_a_new_link_although_the_record_of_its_tasks_is_damaged(cluster):
    await cluster.add_volume("a", REDUNDANT)
    await cluster.objects.mutate(
        PERSISTENT_VOLUME, "", "a", lambda volume: volume.metadata.annotations.update({COPIES: "{"})
    )
    await cluster.report("n1", "a", MirrorReport.BROKEN)
    assert read_mirror(await cluster.volume("a")).link == REDUNDANT.link + 1


@pytest.mark.parametrize(("fields", "seconds"), [({}, 20), ({"disconnected_ms": 5000}, 0)])
async def test_after_an_outage_of_the_masters_only_a_linked_primary_gets_time_to_reconnect(
    cluster, fields, seconds
):
    await cluster.add_volume("a", REDUNDANT)
    await cluster.add_pod("a", annotations={AT_MOST_ONE: PINNED})
    cluster.lose("n1")
    cluster.lose("n2")
    await asyncio.sleep(600)
    cluster.liveness.connected("n2", "", cluster.clock.monotonic_ns())
    await cluster.report("n2", "a", **fields)
    if seconds:
        await asyncio.sleep(seconds - 1)
        assert await cluster.nodes_of("a") == ("n1", "n2")
        await asyncio.sleep(2)
    assert await cluster.nodes_of("a") == ("n2", "n1")


@pytest.mark.parametrize("reason", [DISK_HUNG, DISK_READ_ONLY, FILE_SYSTEM_ERRORS])
async def test_a_pod_leaves_a_failed_disk_once_its_agent_has_killed_it(cluster: Cluster, reason: str) -> None:
    room = {"allocatable": {"pods": {"string": "10"}}}
    await cluster.objects.mutate(
        NODE, "", "n2", lambda node: node.MergeFrom(core.Node(status=room)), subresource="status"
    )
    await cluster.add_volume("a", REDUNDANT)
    await cluster.add_pod("a", annotations={AT_MOST_ONE: PINNED})
    await cluster.report("n2", "a")
    await cluster.fail_disk("n1", reason)
    why = "the disk of node n1 has failed (sda)"
    assert why_not_redundant(await cluster.volume("a")) == f"{why}, and node n2 is testing its own"
    await cluster.report("n2", "a")
    assert await cluster.nodes_of("a") == ("n2", "n1")
    assert why_not_redundant(await cluster.volume("a")) == why
    serial = read_mirror(await cluster.volume("a")).serial
    await cluster.report("n2", "a", MirrorReport.READY, is_mounted=True, disconnected_ms=0)
    await cluster.report("n1", "a", pods_killed_serial=serial - 1)
    await asyncio.sleep(60)
    assert await cluster.objects.get(POD, "default", "db")
    await cluster.report("n1", "a", pods_killed_serial=serial)
    with pytest.raises(NotFound):
        await cluster.objects.get(POD, "default", "db")


async def test_file_system_errors_stop_no_pod_that_could_not_start_on_the_peer(cluster: Cluster) -> None:
    await cluster.objects.mutate(NODE, "", "n2", lambda node: setattr(node.spec, "unschedulable", True))
    await cluster.add_volume("a", REDUNDANT)
    await cluster.add_pod("a")
    await cluster.fail_disk("n1", FILE_SYSTEM_ERRORS)
    await cluster.report("n2", "a")
    assert why_not_redundant(await cluster.volume("a")).endswith("cannot fail over: node n2 is cordoned")


@pytest.mark.parametrize(("reason", "is_kept"), [(DISK_HUNG, False), (FILE_SYSTEM_ERRORS, True)])
async def test_a_peer_with_a_failed_disk_is_replaced_after_ten_minutes(
    cluster: Cluster, reason: str, is_kept: bool
) -> None:
    await cluster.add_volume("a", REDUNDANT)
    await cluster.fail_disk("n2", reason)
    await cluster.report("n1", "a", MirrorReport.SYNCED)
    await cluster.report("n1", "a")
    await asyncio.sleep(590)
    assert read_mirror(await cluster.volume("a")).is_in_sync == is_kept
    assert await cluster.nodes_of("a") == ("n1", "n2")
    await asyncio.sleep(20)
    assert await cluster.nodes_of("a") == ("n1", "n3")


@pytest.mark.parametrize(("failed", "peer"), [("n2", "n3"), ("n3", "n2")])
async def test_a_failed_disk_gets_no_new_copy(cluster: Cluster, failed: str, peer: str) -> None:
    await cluster.fail_disk(failed, FILE_SYSTEM_ERRORS)
    await cluster.add_volume("a", Mirror())
    await cluster.report("n1", "a")
    assert await cluster.nodes_of("a") == ("n1", peer)


async def test_overwritten_data_is_named_until_its_node_reports_that_it_is_deleted(cluster: Cluster) -> None:
    await cluster.add_volume("a", Mirror(state=IN_SYNC, peer="n2", is_formatted=True, former_peers=["n3"]))
    await cluster.report("n1", "a")
    await cluster.report("n2", "a")
    await cluster.report("n3", "a", MirrorReport.GONE, keeps_overwritten=True)
    await cluster.report("n3", "")
    assert (await cluster.volume("a")).metadata.annotations[OVERWRITTEN_ON] == "n3"
    await cluster.report("n3", "a", keeps_overwritten=False)
    assert OVERWRITTEN_ON not in (await cluster.volume("a")).metadata.annotations
