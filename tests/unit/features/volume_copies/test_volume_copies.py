"""The controller of copies on a store in memory: last copies, and pods with several claims.

The test plays the scheduler, the pods' controller and the agents. A folder is the tuple of the rows in it.
"""

import asyncio
from collections import defaultdict

import pytest

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.base.errors import BadRequest
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.control.controllers.framework.runner import Controller
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.scheduling.algorithm.fit_check import why_unplaced
from orchestra.features.backups.api.folder_copies import delete_pods
from orchestra.features.diagnosis.model.volumes import volume_problems
from orchestra.features.maintenance.control.drains import Drainer
from orchestra.features.volume_copies.control.volume_copies import VolumeCopiesReconciler
from orchestra.informers import Informers
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, POD
from orchestra.objects.nodes.disk_failure import FAILED_FOLDERS
from orchestra.objects.volumes.copies import CONVERT, NO_ROOM, Copies, Task, read_copies, write_copies
from orchestra.objects.volumes.drbd import Mirror, read_mirror, write_mirror
from orchestra.objects.volumes.failover_readiness import NO_FAILOVER, REPLICA_STATE, awaited_copies
from orchestra.pb import batch, core, meta
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult
from tests.conformance import claims
from tests.conformance.place import message
from tests.memory_store import MemoryStore
from tests.unit.control.controllers.cluster import RecordedEvents
from tests.virtual_loop import UnsteadyClock

NODES = ("n1", "n2", "n3")
# Longer than a failover takes.
LONG = 500


class Site:
    """Three nodes with one core each. Volumes begin on n1."""

    def __init__(self):
        self.clock, self.notes, self.leader = UnsteadyClock(SystemClock()), RecordedEvents(), None
        self.objects = ObjectStore(MemoryStore(), clock=self.clock)
        self.disks = defaultdict(dict)
        # What fails, by node or by volume, and how long a copy takes.
        self.refusals, self.copy_seconds = {}, 1
        self.stopped_file_systems = set()
        self.pause_seconds = 0

    async def lead(self, up=NODES, after_planned_stop=False):
        if self.leader:
            await self.leader.stop()
        self.leader, self.liveness, informers = Supervisor("leader"), Liveness(), Informers(self.objects)
        self.liveness.after_planned_stop = after_planned_stop
        context = ControllerContext(
            self.objects,
            informers,
            self.liveness,
            lambda _: self.notes,
            self.clock,
            ControllerSettings(),
            PodLoads(self.clock),
        )
        copies = VolumeCopiesReconciler(context, self.obey, why_unplaced)
        controller = Controller("copies", copies, 24)
        self.drainer = Drainer(context, copies.observer, why_unplaced)
        self.leader.start("informers", informers.run)
        self.leader.start("copies", controller.run)
        for node in up:
            self.liveness.connected(node, "", self.clock.monotonic_ns())
        await asyncio.sleep(1)

    async def obey(self, commands):
        (node, command), receiver = commands[0], commands[-1][0]
        present = volumes.home_of(await self.volume(command.volume)).rpartition("/")[0]

        def home(node, folder):
            return self.disks[
                (node, command.volume) if folder == "volumes" else (node, command.volume, folder)
            ]

        disk = home(node, command.home_folder or present)
        if command.verb in (CopyCommand.SEND, CopyCommand.COPY):
            rows = home(node, present)[command.source]
            await asyncio.sleep(self.copy_seconds)
            if why := self.refusals.get(receiver) or self.refusals.get((command.volume, command.target)):
                raise BadRequest(why)
            if command.target:
                home(receiver, commands[-1][1].home_folder or present)[command.target] = rows
            return CopyResult(
                checksum=str(rows),
                pause_seconds=self.pause_seconds,
                is_rescue=node in self.stopped_file_systems,
            )
        if command.verb in (CopyCommand.RETIRE, CopyCommand.INSTALL) and "data" in disk:
            disk[command.target] = disk.pop("data")
        if command.verb == CopyCommand.INSTALL:
            disk["data"] = disk.pop(command.source)
        for folder in command.folders:
            disk.pop(folder, None)
        return CopyResult(kept=command.target in disk)

    async def fail_disks(self, node, folders):
        def change(live):
            live.metadata.annotations[FAILED_FOLDERS] = folders

        await self.objects.mutate(NODE, "", node, change)
        await asyncio.sleep(0.1)

    async def is_deleted(self, name):
        return (await self.objects.get(POD, "default", name)).metadata.HasField("deletionTimestamp")

    async def add(self, folder="volumes", **classes):
        for name, class_ in classes.items():
            claim = message(claims.claim(name, volumeName=name, storageClassName=class_))
            claim.metadata.namespace = "default"
            ref = {
                "namespace": "default",
                "name": name,
                "uid": (await self.objects.create(claim)).metadata.uid,
            }
            path = {"path": f"{folder}/{name}/data" if class_ else "/mine"}
            made = message(claims.volume(name, "n1", local=path, storageClassName=class_, claimRef=ref))
            if class_:
                made.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
                made.metadata.annotations[volumes.PROVIDED] = "1Mi"
            await self.objects.create(made)
            self.disks["n1", name]["data"] = ()

    async def pod(self, name, node, names="", cpu="0", **spec):
        container = {"name": "c", "command": ["true"], "resources": {"requests": {"cpu": {"string": cpu}}}}
        owner = {"controller": True, "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "u"}
        pod = core.Pod(
            metadata={"namespace": "default", "name": name, "ownerReferences": [owner]},
            spec={"nodeName": node, "containers": [container], **spec},
        )
        for claim in names:
            pod.spec.volumes.add(name=claim).volumeSource.persistentVolumeClaim.claimName = claim
        await self.objects.create(pod)
        await asyncio.sleep(30)

    async def remove(self, name):
        await self.objects.delete(POD, "default", name, meta.DeleteOptions(gracePeriodSeconds=0))
        await asyncio.sleep(0.1)

    async def crash(self, names, **spec):
        """The node of the pod db is lost, and the pod's replacement waits."""
        self.liveness.disconnected("n1", None, self.clock.monotonic_ns())
        await asyncio.sleep(1)
        await self.replace(names, **spec)

    async def replace(self, names, **spec):
        await self.remove("db")
        await self.pod("db", "", names, **spec)
        await asyncio.sleep(LONG)

    def write(self, name, row):
        self.disks["n1", name]["data"] += (row,)

    async def volume(self, name):
        return await self.objects.get(PERSISTENT_VOLUME, "", name)

    async def note(self, name, annotation):
        return (await self.volume(name)).metadata.annotations.get(annotation, "")

    async def places(self, names):
        return {volumes.node_of(await self.volume(name)) for name in names}

    async def replicas(self, names):
        return {read_copies(await self.volume(name)).replica.node for name in names}

    async def move(self, name, node, *, force=False):
        def ask(volume):
            copies = read_copies(volume)
            copies.task = Task("asked", "move", node, force=force)
            write_copies(volume, copies)

        await self.objects.mutate(PERSISTENT_VOLUME, "", name, ask)
        await asyncio.sleep(30)


@pytest.fixture
async def site():
    made = Site()
    await made.objects.ensure_namespaces()
    for name, parameters in (("twice", {"copySeconds": "180"}), ("once", {})):
        await made.objects.create(message(claims.storage_class(name, parameters=parameters)))
    for name in NODES:
        status = {
            "allocatable": {"cpu": {"string": "1"}},
            "conditions": [{"type": name, "status": "True"} for name in ("Ready", volumes.MIRRORS_SUPPORTED)],
        }
        await made.objects.create(core.Node(metadata={"name": name, "labels": {"name": name}}, status=status))
    await made.lead()
    yield made
    await made.leader.stop()


async def running(site, **classes):
    await site.add(**classes)
    await site.pod("db", "n1", "".join(classes), "600m")


@pytest.mark.parametrize("during_a_copy", [False, True])
async def test_a_pod_that_has_stopped_gets_a_last_copy_and_fails_over_with_all_it_wrote(site, during_a_copy):
    await running(site, a="twice")
    if during_a_copy:
        site.copy_seconds = 100
        await asyncio.sleep(180)
    site.write("a", "paid")
    await site.remove("db")
    assert awaited_copies([await site.volume("a")], "n1", [])
    await asyncio.sleep(2 * site.copy_seconds)
    assert not awaited_copies([await site.volume("a")], "n1", [])
    await site.pod("db", "", "a")
    await site.crash("a")
    (node,) = await site.places("a")
    assert node != "n1"
    assert site.disks[node, "a"]["data"] == ("paid",)


@pytest.mark.parametrize("new_leader", [False, True])
@pytest.mark.parametrize("stop", ["failed copy", "slow copy", "terminating", "goodbye"])
async def test_no_failover_follows_a_planned_stop_without_a_last_copy(site, stop, new_leader):
    await running(site, a="twice")
    site.write("a", "paid")
    if stop == "goodbye":
        site.liveness.mark_leaving("n1")
    elif stop == "terminating":
        await site.objects.delete(POD, "default", "db", meta.DeleteOptions(gracePeriodSeconds=30))
    else:
        site.refusals, site.copy_seconds = (
            ({("a", "copy"): "broken"}, 1) if stop == "failed copy" else ({}, 99)
        )
        await site.remove("db")
        await site.pod("db", "", "a")
        assert bool(awaited_copies([await site.volume("a")], "n1", [])) == (stop == "slow copy")
    await asyncio.sleep(0.1)
    if new_leader:
        await site.lead(("n2", "n3"))
    await site.crash("a")
    assert await site.places("a") == {"n1"}
    (problem,) = (each for each in volume_problems(await site.volume("a")) if "fail over" in each.cause)
    assert "stopped in good order" in problem.cause

    site.refusals = {}
    site.liveness.connected("n1", "", site.clock.monotonic_ns())
    await asyncio.sleep(LONG)
    assert (await site.note("a", REPLICA_STATE), await site.note("a", NO_FAILOVER)) == ("whole", "")


@pytest.mark.parametrize("planned", [False, True])
async def test_a_node_that_is_missing_after_the_masters_were_stopped_has_not_crashed(site, planned):
    await running(site, a="twice")
    await site.lead(("n2", "n3"), planned)
    await site.replace("a")
    assert (await site.places("a") == {"n1"}) == planned


@pytest.mark.parametrize("starts_during_the_copy", [False, True])
@pytest.mark.parametrize(("retries", "force"), [(0, False), (0, True), (1, False)])
async def test_a_move_ends_a_pod_that_runs_once_only_by_force(site, retries, force, starts_during_the_copy):
    await site.add(a="once")
    spec = {"restartPolicy": "Never", "containers": [{"name": "c", "command": ["true"]}]}
    metadata = {"namespace": "default", "name": "import"}
    job = batch.Job(metadata=metadata, spec={"backoffLimit": retries, "template": {"spec": spec}})
    owner = {"controller": True, "apiVersion": "batch/v1", "kind": "Job", "name": "import"}
    owner["uid"] = (await site.objects.create(job)).metadata.uid
    pod = core.Pod(metadata={**metadata, "ownerReferences": [owner]}, spec={**spec, "nodeName": "n1"})
    pod.spec.volumes.add(name="a").volumeSource.persistentVolumeClaim.claimName = "a"
    site.copy_seconds = 60
    if starts_during_the_copy:
        await site.move("a", "n2", force=force)
    await site.objects.create(pod)
    await site.objects.mutate(
        POD, "default", "import", lambda pod: setattr(pod.status, "phase", "Running"), subresource="status"
    )
    if not starts_during_the_copy:
        await site.move("a", "n2", force=force)
    await asyncio.sleep(LONG)
    is_deleted = all(
        each.metadata.HasField("deletionTimestamp") for each in (await site.objects.list(POD)).items
    )
    assert is_deleted == bool(retries or force)
    if not is_deleted:
        assert "it runs only once" in read_copies(await site.volume("a")).ended.message
        with pytest.raises(BadRequest, match="it runs only once"):
            # The restore of a folder has the same rule.
            await delete_pods(site.objects, [pod], force=False)


async def test_an_idle_volume_writes_nothing(site):
    await running(site, a="twice", b="twice")
    before = site.objects.store.revision
    await asyncio.sleep(LONG)
    assert site.objects.store.revision == before


@pytest.mark.parametrize("meanwhile", ["nothing", "a copy", "a new leader", "a reboot"])
async def test_a_volume_leaves_a_failed_disk_once_its_pod_has_stopped(site, meanwhile):
    await running(site, a="twice")
    (node,) = await site.replicas("a")
    if meanwhile == "a copy":
        site.copy_seconds = 100
        site.write("a", "garbage")
        await asyncio.sleep(180)
    await site.fail_disks("n1", "/usb,volumes")
    site.write("a", "garbage")
    await asyncio.sleep(110)
    assert not await site.is_deleted("db")
    await asyncio.sleep(15)
    assert await site.is_deleted("db")
    if meanwhile == "a new leader":
        await site.lead()
    elif meanwhile == "a reboot":
        site.liveness.mark_leaving("n1")
        site.liveness.disconnected("n1", None, site.clock.monotonic_ns())
    await asyncio.sleep(LONG)
    assert await site.places("a") == {"n1"}
    await site.replace("a")
    assert await site.places("a") == {node}
    assert site.disks[node, "a"]["data"] == ()
    assert await site.replicas("a") == {"n2", "n3"} - {node}

    site.liveness.connected("n1", "", site.clock.monotonic_ns())
    await site.fail_disks("n1", "")
    await asyncio.sleep(LONG)
    (kept,) = read_copies(await site.volume("a")).snapshots
    assert "garbage" in site.disks["n1", "a"][kept.folder]


@pytest.mark.parametrize(
    ("class_", "folders", "seconds"),
    [("twice", "volumes", 100), ("twice", "/usb", LONG), ("once", "volumes", LONG)],
    ids=["briefly", "another disk", "no replica"],
)
async def test_a_failed_disk_that_stops_no_pod(site, class_, folders, seconds):
    await running(site, a=class_)
    for _ in range(2):
        await site.fail_disks("n1", folders)
        await asyncio.sleep(seconds)
        await site.fail_disks("n1", "")
    await asyncio.sleep(LONG)
    assert not await site.is_deleted("db")


async def test_a_pod_that_ends_before_its_disk_counts_as_failed_still_fails_over(site):
    await running(site, a="twice")
    site.refusals = {("a", "copy"): "Input/output error"}
    await site.remove("db")
    await site.pod("db", "", "a")
    assert await site.note("a", REPLICA_STATE) == "owed"
    await site.fail_disks("n1", "volumes")
    await asyncio.sleep(110)
    assert (await site.places("a"), await site.note("a", NO_FAILOVER)) == ({"n1"}, "")
    await asyncio.sleep(15)
    assert await site.places("a") != {"n1"}


@pytest.mark.parametrize("recovers", [False, True])
async def test_a_failover_holds_the_volume_and_names_the_pod_that_it_waits_for(site, recovers):
    await running(site, a="twice")
    await site.fail_disks("n1", "volumes")
    await asyncio.sleep(125)
    assert await site.note("a", volumes.HOLD)
    assert not await site.note("a", NO_FAILOVER)
    await asyncio.sleep(60)
    assert 'not confirmed that pod "db" has stopped' in await site.note("a", NO_FAILOVER)
    await site.remove("db")
    await asyncio.sleep(LONG)
    assert await site.note("a", volumes.HOLD), "the replacement must not be scheduled to the failed disk"
    if recovers:
        await site.fail_disks("n1", "")
    await site.pod("db", "", "a", tolerations=[{"operator": "Exists"}])
    assert (await site.places("a") == {"n1"}) == recovers
    assert (await site.note("a", volumes.HOLD), await site.note("a", NO_FAILOVER)) == ("", "")


async def test_a_replica_on_a_failed_disk_is_reported_and_replaced(site):
    await running(site, a="twice")
    (node,) = await site.replicas("a")
    await site.fail_disks(node, "volumes")
    assert "has a failed disk" in await site.note("a", NO_FAILOVER)
    await asyncio.sleep(LONG)
    assert await site.replicas("a") == {"n2", "n3"} - {node}
    assert await site.note("a", NO_FAILOVER) == ""


@pytest.mark.parametrize("cause", ["crash", "disk"])
async def test_a_replica_on_a_failed_disk_is_not_promoted(site, cause):
    await running(site, a="twice")
    (node,) = await site.replicas("a")
    await site.fail_disks(node, "volumes")
    if cause == "crash":
        await site.crash("a")
    else:
        await site.fail_disks("n1", "volumes")
        await asyncio.sleep(LONG)
    assert await site.places("a") == {"n1"}
    assert not await site.is_deleted("db")
    assert "has a failed disk" in await site.note("a", NO_FAILOVER)


async def test_a_volume_on_a_sound_disk_follows_with_all_its_writes(site):
    await site.add("/usb", a="twice")
    await site.add(b="twice")
    site.disks["n1", "a", "/usb"]["data"] = ()
    await site.pod("db", "n1", "ab")
    await site.fail_disks("n1", "/usb")
    await asyncio.sleep(125)
    site.write("b", "paid")
    await site.replace("ab")
    (node,) = await site.places("ab")
    assert node != "n1"
    assert site.disks[node, "b"]["data"] == ("paid",)


async def test_the_claims_of_pods_that_share_one_fail_over_to_one_node(site):
    await site.add(**dict.fromkeys("abcdef", "twice"))
    await asyncio.sleep(30)
    assert await site.replicas("abcdef") == {"n2", "n3"}
    await site.pod("db", "n1", "abcd")
    await site.pod("other", "", "def")
    (node,) = await site.replicas("abcdef")
    await site.crash("abcd")
    assert await site.places("abcdef") == {node}


@pytest.mark.parametrize("obstacle", ["cordon", "taint", "selector", "full"])
async def test_a_failover_goes_to_a_node_that_can_run_the_pod(site, obstacle):
    await running(site, a="twice", b="twice")
    (first,) = await site.replicas("ab")
    (other,) = {"n2", "n3"} - {first}
    site.liveness.disconnected("n1", None, site.clock.monotonic_ns())

    def change(node):
        node.spec.unschedulable = obstacle == "cordon"
        if obstacle == "taint":
            node.spec.taints.add(key="gpu", effect="NoSchedule")

    await site.objects.mutate(NODE, "", first, change)
    await site.pod("hog", first, cpu="500m" if obstacle == "full" else "0")
    await site.replace("ab", cpu="600m", nodeSelector={"name": other} if obstacle == "selector" else {})
    assert await site.places("ab") == {other}


async def test_a_failover_says_why_the_replica_does_not_reach_the_pods_node(site):
    await running(site, a="twice")
    (first,) = await site.replicas("a")
    (other,) = {"n2", "n3"} - {first}
    site.liveness.disconnected("n1", None, site.clock.monotonic_ns())
    site.refusals = {other: "broken"}
    await site.replace("a", nodeSelector={"name": other})
    assert await site.note("a", NO_FAILOVER) == f"the replica cannot be copied to node {other}: broken"
    site.refusals = {}
    await asyncio.sleep(LONG)
    assert (await site.places("a"), await site.note("a", NO_FAILOVER)) == ({other}, "")


async def test_a_failover_waits_until_some_node_has_room_for_the_pod(site):
    await running(site, a="twice")
    for node in ("n2", "n3"):
        await site.pod(node, node, cpu="500m")
    await site.crash("a", cpu="600m")
    assert "Insufficient cpu" in await site.note("a", NO_FAILOVER)
    await site.remove("n3")
    await asyncio.sleep(30)
    assert await site.places("a") == {"n3"}


@pytest.mark.parametrize(
    ("class_", "why"), [("once", 'claim "b", whose class is not'), ("", 'reach claim "b"')]
)
async def test_a_claim_that_cannot_follow_prevents_the_failover(site, class_, why):
    await site.add(a="twice", b=class_)
    await asyncio.sleep(30)
    await site.pod("db", "n1", "ab")
    await asyncio.sleep(LONG)
    await site.crash("ab")
    assert await site.places("a") == {"n1"}
    assert why in await site.note("a", NO_FAILOVER)


async def test_a_long_pause_delays_the_next_copy_but_not_the_final_one(site):
    site.pause_seconds = 100
    await running(site, a="twice")
    (node,) = await site.replicas("a")
    site.write("a", "row")
    await asyncio.sleep(LONG)
    assert site.disks[node, "a"]["copy"] == ()
    await site.remove("db")
    await asyncio.sleep(5)
    assert site.disks[node, "a"]["copy"] == ("row",)


async def test_replicas_leave_a_node_without_room_together(site):
    await running(site, a="twice", b="twice")
    (first,) = await site.replicas("ab")
    site.refusals = {first: NO_ROOM}
    await asyncio.sleep(LONG)
    assert await site.replicas("ab") == {"n2", "n3"} - {first}
    site.refusals = dict.fromkeys(NODES, NO_ROOM)
    await asyncio.sleep(2 * LONG)
    before = site.objects.store.revision
    await asyncio.sleep(2 * LONG)
    assert site.objects.store.revision == before


@pytest.mark.parametrize("fails_at", [None, "", "copy"])
async def test_a_move_takes_all_claims_of_the_pod_or_none(site, fails_at):
    await running(site, a="once", b="once", c="twice")
    site.refusals = {("b", fails_at): "broken"}
    await site.move("a", "n2")
    pod = await site.objects.get(POD, "default", "db")
    assert pod.metadata.HasField("deletionTimestamp") == (fails_at != "")
    site.write("b", "last")
    await site.remove("db")
    await asyncio.sleep(60)
    node = "n2" if fails_at is None else "n1"
    assert await site.places("abc") == {node}
    assert site.disks[node, "b"]["data"] == ("last",)
    ended = read_copies(await site.volume("a")).ended
    assert ('claim "b": broken' if fails_at is not None else 'with claim "b", claim "c"') in ended.message


@pytest.mark.parametrize("class_", ["once", "twice"])
async def test_a_move_from_a_stopped_file_system_keeps_the_old_data(site, class_):
    await site.add(a=class_)
    site.write("a", "precious")
    site.stopped_file_systems = {"n1"}
    await site.move("a", "n3")
    await asyncio.sleep(LONG)
    copies = read_copies(await site.volume("a"))
    (kept,) = copies.snapshots
    assert (await site.places("a"), site.disks["n1", "a"][kept.folder]) == ({"n3"}, ("precious",))
    assert f"had failed; the old data becomes snapshot {kept.name}" in copies.ended.message


async def test_a_move_to_a_node_without_room_for_the_pod_is_refused(site):
    await running(site, a="once")
    await site.pod("hog", "n2", cpu="500m")
    await site.move("a", "n2")
    assert 'cannot take pod "db" (Insufficient cpu)' in read_copies(await site.volume("a")).ended.message


async def test_a_conversion_does_not_overwrite_a_mirror_record_that_has_changed_since_it_was_read(site):
    def ask(volume):
        write_copies(volume, Copies(Task("asked", CONVERT)))

    newer = Mirror(serial=7, is_converting=True)

    async def measure_while_the_record_changes(commands):
        await site.objects.mutate(PERSISTENT_VOLUME, "", "a", lambda volume: write_mirror(volume, newer))
        return CopyResult()

    site.obey = measure_while_the_record_changes
    await site.lead()
    await running(site, a="once")
    await site.objects.mutate(PERSISTENT_VOLUME, "", "a", ask)
    await asyncio.sleep(30)
    assert read_mirror(await site.volume("a")) == newer
