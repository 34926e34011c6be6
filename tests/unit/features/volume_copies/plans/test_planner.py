"""The plans of volumes' copies, in a world where nodes, leaders and answers get lost at any step.

A folder is the tuple of the rows in it. Agents here obey blindly, so that only the plan keeps the data.
"""

import random
from dataclasses import replace

import pytest

from orchestra.features.volume_copies.control.plans.model import (
    ConsecutiveFailures,
    DeletePods,
    RunCopyCommands,
    VolumeObserved,
    Wait,
    Write,
)
from orchestra.features.volume_copies.control.plans.planner import plan
from orchestra.objects import volumes
from orchestra.objects.volumes.copies import Task, read_copies, write_copies
from orchestra.pb import core, storage
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult

S = 1_000_000_000
LEASE_NS = 30 * S
NODES = ("n1", "n2", "n3")
REPLICATED = {"copySeconds": "60", "failoverSeconds": "1"}


class World:
    def __init__(self, parameters=(), planner=plan):
        self.volume = storage.PersistentVolume(metadata={"name": "v", "uid": "u", "resourceVersion": "1"})
        self.volume.metadata.annotations.update(
            {volumes.PROVISIONED_BY: volumes.PROVISIONER, volumes.PROVIDED: "1"}
        )
        self.volume.spec.persistentVolumeSource.local.path = "volumes/v/data"
        volumes.set_node(self.volume, "n1")
        self.nodes = [core.Node(metadata={"name": name}) for name in NODES]
        self.parameters, self.planner = dict(parameters), planner
        self.disks = {"n1": {"data": ()}, "n2": {}, "n3": {}}
        self.lost, self.troubles, self.installed, self.events = {}, {}, {}, []
        self.now, self.copied, self.rows, self.expected = 0, None, 0, ()
        self.replace_pod()
        self.live()

    @property
    def copies(self):
        return read_copies(self.volume)

    @property
    def node(self):
        return volumes.node_of(self.volume)

    def replace_pod(self):
        self.pod = core.Pod(
            metadata={"name": "db", "uid": str(self.rows), "ownerReferences": [{"controller": True}]}
        )

    def live(self):
        """The pod starts, or writes a row and perhaps ends."""
        node = self.pod.spec.nodeName
        if not node and not volumes.why_held(self.volume) and self.node not in self.lost:
            node = self.pod.spec.nodeName = self.node
        if node:
            rows = self.disks[node]["data"]
            assert self.expected in (None, rows), "the pod misses rows"
            self.rows += 1
            self.expected = self.disks[node]["data"] = (*rows, self.rows)
            if node in self.lost or self.pod.metadata.HasField("deletionTimestamp"):
                self.replace_pod()

    def ask(self, verb, node="", name=""):
        if not self.copies.task:
            self.write(
                Write(
                    replace(
                        self.copies, task=Task(f"t{self.volume.metadata.resourceVersion}", verb, node, name)
                    )
                )
            )

    def write(self, write):
        task, ended = self.copies.task, write.copies.ended
        if task and task.verb in ("restore", "failover") and not write.copies.task and not ended.failed:
            self.expected = None
        if any(event.reason == "VolumeFailover" for event in write.events):
            assert self.now > self.lost[self.node] + LEASE_NS, "a failover within the lease"
        if task and (task.verb, task.stage, task.node) == ("restore", "installing", self.node):
            self.expected = None
        if write.copies != self.copies:
            write.apply(self.volume)
            self.volume.metadata.resourceVersion = str(int(self.volume.metadata.resourceVersion) + 1)
        self.events += [event.reason for event in write.events]

    def obey(self, commands):
        """Raises: KeyError for a missing folder."""
        assert {node for node, _ in commands} <= set(volumes.holders(self.volume)) - set(self.lost)
        node, command = commands[0]
        disk, verb = self.disks[node], CopyCommand.Verb.Name(command.verb)
        if verb in ("SEND", "COPY", "CHECK"):
            rows = disk[command.source or "data"]
            if command.target:
                self.disks[commands[-1][0]][command.target] = rows
            return CopyResult(checksum=str(hash(rows)))
        if verb == "RETIRE" or (verb == "INSTALL" and self.installed.get(node) != command.task):
            new = {"data": disk.pop(command.source)} if verb == "INSTALL" else {}
            if "data" in disk:
                assert command.target not in disk
                disk[command.target] = disk.pop("data")
            disk.update(new)
            self.installed[node] = command.task
        for folder in command.folders:
            disk.pop(folder, None)
        return CopyResult(kept=command.target in disk)

    def step(self, fault=""):
        """fault: the command fails `before` it has any effect, or `after`."""
        seen = VolumeObserved(
            *(self.volume, [self.pod], lambda: self.nodes, self.lost.get, self.parameters),
            *(self.now, self.now // S, LEASE_NS, self.troubles, self.copied),
            replication_begun_ns=self.copied,
        )
        step = self.planner(seen)
        if isinstance(step, DeletePods):
            self.pod.metadata.deletionTimestamp.seconds = 1
        elif isinstance(step, Write):
            self.write(step)
        elif isinstance(step, RunCopyCommands):
            self.run(step, fault)
        kept = {row for disk in self.disks.values() for rows in disk.values() for row in rows}
        assert len(kept) == self.rows, "data was deleted unasked"
        return step

    def run(self, step, fault):
        try:
            results = [self.obey(commands) for commands in step.commands if fault != "before"]
        except KeyError as error:
            fault = f"{error} is missing"
        tries = self.troubles.pop(step.failure_key, ConsecutiveFailures("", 0, 0, 0)).tries + 1
        if fault:
            self.troubles[step.failure_key] = ConsecutiveFailures(fault, self.now, tries, tries)
        else:
            self.write(step.on_success(results[-1]))
            self.copied = self.now if step.failure_key == "replica" else self.copied

    def settle(self):
        for _ in range(6):
            self.now += 200 * S
            self.live()
            assert any(isinstance(self.step(), Wait) for _ in range(60)), "the plan never rests"


def suffer(seed, planner=plan):
    rng = random.Random(seed)
    world = World(REPLICATED if seed % 2 else {}, planner)
    for number in range(150):
        world.now += rng.choice((0, 1, 1, 5, 40)) * S
        draw, node, copies = rng.random(), rng.choice(NODES), world.copies
        if draw < 0.05:
            world.lost.setdefault(node, world.now)
        elif draw < 0.2:
            world.lost.pop(node, None)
        elif draw < 0.23:
            world.troubles, world.copied = {}, None
        elif draw < 0.25 and copies.task:
            copies.task.cancelled = True
            write_copies(world.volume, copies)
        elif draw < 0.35:
            world.ask(rng.choice(("move", "move", "snapshot")), node, f"s{number}")
        elif draw < 0.38 and copies.all():
            world.ask("restore", rng.choice(("", node)), rng.choice(copies.all()).name)
        elif draw < 0.7:
            world.live()
        world.step(rng.choice(("", "", "", "before", "after")))
    world.lost.clear()
    world.settle()
    copies = world.copies
    assert (copies.task, copies.chores, world.pod.spec.nodeName) == (None, [], world.node)
    assert bool(copies.replica) == bool(world.parameters)
    on_disk = {(node, folder) for node, disk in world.disks.items() for folder in disk}
    assert on_disk == {(world.node, "data")} | {(each.node, each.folder) for each in copies.all()}
    return world


def test_no_fault_loses_a_row_and_the_record_ends_equal_to_the_disks():
    events = {event for seed in range(60) for event in suffer(seed).events}
    assert events >= {"VolumeMoved", "VolumeRestored", "VolumeFailover", "DataKeptAside", "CopyFailed"}


def deletes_what_it_should_keep(seen):
    step = plan(seen)
    if isinstance(step, RunCopyCommands) and step.commands[0][0][1].verb == CopyCommand.RETIRE:
        return replace(
            step, commands=[seen.command(step.commands[0][0][0], CopyCommand.REMOVE, folders=["data"])]
        )
    return step


def does_not_wait_for_the_pod(seen):
    return plan(
        replace(seen, pods=[pod for pod in seen.pods if not pod.metadata.HasField("deletionTimestamp")])
    )


@pytest.mark.parametrize(
    ("planner", "finding"),
    [
        (deletes_what_it_should_keep, "deleted unasked"),
        (does_not_wait_for_the_pod, "misses rows|deleted unasked"),
        (lambda seen: plan(replace(seen, lease_ns=0)), "within the lease"),
    ],
)
def test_a_planted_bug_is_found(planner, finding):
    with pytest.raises(AssertionError, match=finding):
        [suffer(seed, planner) for seed in range(60)]


@pytest.mark.parametrize(
    ("task", "prepare", "why"),
    [
        (("move", "n9"), id, 'there is no node "n9"'),
        (("move", "n2"), lambda w: w.lost.update(n2=0), "is not connected"),
        (("move", "n2"), lambda w: w.nodes[1].spec.taints.add(key="k", effect="NoSchedule"), "the taint k"),
        (("move", "n2"), lambda w: w.pod.spec.nodeSelector.update(disk="ssd"), "node selector"),
        (("move", "n2"), lambda w: w.pod.metadata.ClearField("ownerReferences"), "use --force"),
        (("snapshot", "", "../x"), id, "lower-case letters"),
        (("snapshot", "", "replica"), id, "is taken"),
        (("restore", "", "x"), id, 'no snapshot "x"'),
    ],
)
def test_a_task_that_cannot_work_leaves_the_pod_alone(task, prepare, why):
    world = World()
    prepare(world)
    world.ask(*task)
    world.settle()
    assert world.copies.ended.failed
    assert why in world.copies.ended.message
    assert world.pod.metadata.uid == "0"


def test_the_old_node_keeps_its_data_if_the_new_one_has_lost_it():
    world = World()
    world.ask("move", "n2")
    while world.node == "n1":
        world.live()
        world.step()
    world.disks["n2"].clear()
    assert isinstance(world.step(), RunCopyCommands)
    assert "data" in world.disks["n1"]


def test_the_replica_of_an_unchanged_volume_writes_nothing_to_the_store():
    world = World(REPLICATED)
    world.settle()
    before = world.volume.metadata.resourceVersion
    world.now += 61 * S
    assert isinstance(world.step(), RunCopyCommands)
    assert world.volume.metadata.resourceVersion == before


def test_data_that_stays_at_home_reaches_a_public_node_only_by_a_move():
    def at_home(observed):
        return plan(replace(observed, refuses_copy=lambda pods, holder, node: holder == "n1"))

    world = World(REPLICATED, at_home)
    world.settle()
    assert (world.disks["n2"], world.disks["n3"]) == ({}, {})
    assert "a public node gets no copy of it" in world.copies.problem
    world.ask("move", "n2")
    world.settle()
    assert world.node == "n2"


def test_a_snapshot_is_restored_elsewhere_long_after_the_node_with_its_pod_was_lost():
    world = World()
    world.ask("snapshot", "n2", "one")
    world.settle()
    world.lost["n1"], world.now = world.now, world.now + 3600 * S
    world.ask("restore", "n2", "one")
    assert any(isinstance(world.step(), Wait) for _ in range(20))
    assert (world.copies.ended.failed, world.node) == (False, "n2")


@pytest.mark.parametrize(
    ("lost", "with_site_lease", "waits"),
    [("data", "data", True), ("replica", "replica", True), ("replica", "data", False)],
)
def test_only_the_site_lease_of_the_lost_node_lengthens_the_wait(lost, with_site_lease, waits):
    world = World(REPLICATED)
    world.settle()
    nodes = {"data": world.node, "replica": world.copies.replica_node}

    def self_renewal_ns(node, lost_since_ns):
        return 900 * S if node == nodes[with_site_lease] else 0

    world.planner = lambda seen: plan(replace(seen, self_renewal_ns=self_renewal_ns))
    world.lost[nodes[lost]] = world.now
    # If its node is lost, the pod is replaced by one that waits for the volume.
    world.live()
    world.now += 800 * S
    assert isinstance(world.step(), Wait) == waits
    if waits:
        world.now += 200 * S
        assert not isinstance(world.step(), Wait)
