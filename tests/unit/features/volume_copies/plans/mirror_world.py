"""One pod with plain and mirrored volumes, under the real plans of tasks and the real arbiter.

The nodes are ideal: DRBD connects and synchronizes within one step. tests/simulation/mirrors has a faithful
model of it. A folder or an image is the tuple of the rows in it, and an image without data is None.
"""

from dataclasses import replace

from orchestra.features.drbd.control import arbiter, placement
from orchestra.features.volume_copies.control.plans.model import (
    ColocationGroup,
    ConsecutiveFailures,
    DeletePods,
    RunCopyCommands,
    VolumeObserved,
    Write,
)
from orchestra.features.volume_copies.control.plans.planner import plan
from orchestra.objects import volumes
from orchestra.objects.volumes import drbd
from orchestra.objects.volumes.copies import Task, read_copies, write_copies
from orchestra.objects.volumes.drbd import ALONE, HANDOVER, LINKING, Mirror, read_mirror, write_mirror
from orchestra.pb import core, storage
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult
from orchestra.pb.mirrors_v1_pb2 import MirrorReport
from tests.unit.features.volume_copies.plans.test_planner import LEASE_NS, NODES, REPLICATED, S


class Volume:
    def __init__(self, name, kind):
        metadata = {"name": name, "uid": name, "resourceVersion": "1"}
        self.object = storage.PersistentVolume(metadata=metadata)
        self.annotations = self.object.metadata.annotations
        self.annotations.update({volumes.PROVISIONED_BY: volumes.PROVISIONER, volumes.PROVIDED: "1Gi"})
        self.object.spec.capacity["storage"].string = "1Gi"
        self.object.spec.claimRef.name = name
        volumes.set_home(self.object, "volumes")
        volumes.set_node(self.object, "n1")
        self.parameters = REPLICATED if kind == "replicated" else {}
        self.folders = {node: {} for node in NODES}
        self.images = {}
        self.set_aside = {}
        self.used_links = {}
        self.failures = {}
        self.installed = {}
        self.replicated_ns = None
        self.size = 1 << 20
        if kind == "mirrored":
            write_mirror(self.object, Mirror(is_formatted=True))
            self.images["n1"] = ()
        else:
            self.folders["n1"]["data"] = ()

    copies = property(lambda self: read_copies(self.object))
    mirror = property(lambda self: read_mirror(self.object))
    node = property(lambda self: volumes.node_of(self.object))
    is_mirrored = property(lambda self: volumes.is_mirrored(self.object))

    @property
    def data(self):
        """What a pod would see, or None if it could not start."""
        plain = self.folders[self.node].get("data")
        if not drbd.uses_mirror(self.object):
            return plain
        is_usable = plain is None and self.mirror.is_formatted and self.mirror.state != HANDOVER
        return self.images.get(self.node) if is_usable else None


class MirrorWorld:
    def __init__(self, *kinds):
        self.volumes = [Volume(f"v{number}", kind) for number, kind in enumerate(kinds)]
        status = {"conditions": [{"type": volumes.MIRRORS_SUPPORTED, "status": "True"}]}
        self.nodes = [core.Node(metadata={"name": name}, status=status) for name in NODES]
        self.lost = {}
        self.full_nodes = set()
        self.inconsistent = set()
        self.events = []
        self.now = 1000 * S
        self.pods_started = 0
        self.rows = ()
        self.replace_pod()
        self.settle()

    def replace_pod(self):
        metadata = {"name": "db", "uid": str(self.pods_started), "ownerReferences": [{"controller": True}]}
        self.pod = core.Pod(metadata=metadata)

    def lose(self, node):
        self.lost.setdefault(node, self.now)
        if self.pod.spec.nodeName == node:
            self.replace_pod()

    def run_pod(self):
        """The pod ends or starts, and writes the next row to all volumes. Set `rows` to None to allow a loss."""
        nodes = {each.node for each in self.volumes}
        if self.pod.metadata.HasField("deletionTimestamp") or self.pod.spec.nodeName not in {"", *nodes}:
            self.replace_pod()
        if not self.pod.spec.nodeName:
            is_ready = all(
                each.data is not None and not volumes.why_held(each.object) for each in self.volumes
            )
            if len(nodes) > 1 or nodes & set(self.lost) or not is_ready:
                return
            self.pod.spec.nodeName = nodes.pop()
            self.pods_started += 1
            self.rows = self.volumes[0].data if self.rows is None else self.rows
        mirrored = [each for each in self.volumes if drbd.uses_mirror(each.object)]
        is_blocked = any(each.mirror.is_in_sync and each.mirror.peer in self.lost for each in mirrored)
        if self.rows is None or is_blocked or any(each.node != self.pod.spec.nodeName for each in mirrored):
            return
        assert all(each.data == self.rows for each in self.volumes), "the pod misses rows"
        self.rows = (*self.rows, len(self.rows))
        for each in self.volumes:
            if each not in mirrored:
                each.folders[each.node]["data"] = self.rows
            else:
                self.write_image(each, self.rows)

    def write_image(self, volume, rows):
        volume.images[volume.node] = rows
        if volume.mirror.state != ALONE and volume.mirror.peer not in self.lost:
            volume.images[volume.mirror.peer] = rows

    def report(self, volume, node):
        """Lets a node act on the record, and returns its report."""
        if node not in NODES or node in self.lost or not volume.is_mirrored:
            return None
        mirror = volume.mirror
        report = MirrorReport(serial=mirror.serial, used_link=volume.used_links.get(node, 0))
        is_primary = node == volume.node
        if node in mirror.superseded and node in volume.images:
            volume.set_aside[node] = volume.images.pop(node)
        if node in mirror.superseded or not (is_primary or node == mirror.peer):
            if mirror.is_in_sync:
                volume.images.pop(node, None)
            report.condition = MirrorReport.BUSY if node in volume.images else MirrorReport.GONE
            return report
        if mirror.forced_link == mirror.link:
            self.inconsistent.discard(node)
        if node not in self.full_nodes and mirror.state == ALONE and not (is_primary and mirror.is_formatted):
            volume.images.setdefault(node, None)
        if node not in volume.images or (is_primary and node in self.inconsistent):
            return MirrorReport(serial=mirror.serial, condition=MirrorReport.FAILED, problem="no usable copy")
        report.is_consistent = node not in self.inconsistent
        report.is_mounted = is_primary and (mirror.is_formatted or mirror.state == LINKING)
        if mirror.state == ALONE:
            report.condition = MirrorReport.READY
        elif is_primary and (mirror.peer in self.lost or mirror.peer not in volume.images):
            report.condition = MirrorReport.BROKEN
        elif is_primary:
            volume.images[mirror.peer] = volume.images[node]
            volume.used_links |= {node: mirror.link, mirror.peer: mirror.link}
            is_released = mirror.state == HANDOVER and self.pod.spec.nodeName != node
            report.condition = MirrorReport.RELEASED if is_released else MirrorReport.SYNCED
        return report

    def observe(self, volume):
        return VolumeObserved(
            volume.object,
            [self.pod],
            lambda: self.nodes,
            self.lost.get,
            volume.parameters,
            self.now,
            self.now // S,
            LEASE_NS,
            volume.failures,
            volume.replicated_ns,
            replication_begun_ns=volume.replicated_ns,
            find_group=lambda: ColocationGroup(
                [self.pod], [self.observe(each) for each in self.volumes if each is not volume]
            ),
            mirror_report=lambda node: self.report(volume, node),
        )

    def arbitrate(self, volume):
        observed = self.observe(volume)
        mirror = volume.mirror
        reports = {node: self.report(volume, node) for node in {volume.node, *mirror.other_nodes()}}
        situation = arbiter.Situation(
            mirror=mirror,
            primary=volume.node,
            reports={node: report for node, report in reports.items() if report is not None},
            lost_for_ns={node: self.now - since for node, since in self.lost.items()},
            addresses={node: node for node in NODES},
            unchanged_for_ns=60 * S,
            candidates=placement.candidates(observed, mirror),
            wanted_peer=placement.wanted_peer(observed, mirror),
            wants_handover=placement.wants_handover(observed, mirror),
            why_no_failover=placement.why_no_failover(observed, mirror),
        )
        if change := arbiter.decide(situation):
            volumes.set_node(volume.object, change.primary)
            write_mirror(volume.object, change.mirror)
            self.events += [change.event.reason] if change.event else []

    def obey(self, volume, commands):
        """Carries out the copier's commands. Raises: KeyError for a missing folder."""
        assert {node for node, _ in commands} <= set(volumes.holders(volume.object)) - set(self.lost)
        node, command = commands[0]
        folders = volume.folders[node]
        verb = CopyCommand.Verb.Name(command.verb)
        uses_mirror = drbd.uses_mirror(volume.object)
        if verb in ("SEND", "COPY", "CHECK", "MEASURE"):
            source = command.source or "data"
            rows = volume.images[node] if uses_mirror and source == "data" else folders[source]
            if command.target == drbd.MIRRORED_DATA_FOLDER:
                assert volume.mirror.is_converting
                self.write_image(volume, rows)
            elif command.target:
                volume.folders[commands[-1][0]][command.target] = rows
            return CopyResult(checksum=str(hash(rows)), size=volume.size)
        is_new = volume.installed.get(node) != command.task
        if verb == "INSTALL_MIRRORED" and is_new:
            assert (node, self.pod.spec.nodeName) == (volume.node, "")
            if volume.images[node] is not None:
                folders[command.target] = volume.images[node]
            self.write_image(volume, folders.pop(command.source))
        if "data" in folders and (verb == "RETIRE" or (verb == "INSTALL" and is_new)):
            folders[command.target] = folders.pop("data")
        if verb == "INSTALL" and is_new:
            assert not volume.is_mirrored
            folders["data"] = folders.pop(command.source)
        if verb.startswith("INSTALL"):
            volume.installed[node] = command.task
        for folder in command.folders:
            folders.pop(folder, None)
        if drbd.MIRROR_FOLDER in command.folders:
            assert not volume.is_mirrored
            volume.images.pop(node, None)
        return CopyResult(kept=command.target in folders)

    def write(self, volume, write):
        if write.mirror is not None and volume.is_mirrored:
            assert write.mirror.serial == volume.mirror.serial + 1
        if not write.copies.task and volume.copies.task:
            volume.failures.clear()
        write.apply(volume.object)
        self.events += [event.reason for event in write.events]

    def take_step(self, volume, fault=""):
        """With a `fault`, the step's commands have their effect, but the master gets that error."""
        step = plan(self.observe(volume))
        if isinstance(step, DeletePods):
            self.pod.metadata.deletionTimestamp.seconds = 1
        elif isinstance(step, Write):
            self.write(volume, step)
        elif isinstance(step, RunCopyCommands):
            try:
                results = [self.obey(volume, commands) for commands in step.commands]
            except KeyError as error:
                fault = f"{error} is missing"
            tries = volume.failures.pop(step.failure_key, ConsecutiveFailures("", 0, 0, 0)).tries + 1
            if fault:
                volume.failures[step.failure_key] = ConsecutiveFailures(fault, self.now, tries, tries)
            else:
                self.write(volume, step.on_success(results[-1]))
                volume.replicated_ns = self.now if step.failure_key == "replica" else volume.replicated_ns

    def tick(self):
        self.now += 2 * S
        for volume in self.volumes:
            self.take_step(volume)
            if volume.is_mirrored:
                self.arbitrate(volume)
        self.run_pod()

    def until(self, is_done):
        for _ in range(400):
            if is_done():
                return
            self.tick()
        raise AssertionError(f"stuck: {[dict(each.annotations) for each in self.volumes]}")

    def settle(self):
        self.until(lambda: not any(each.copies.task for each in self.volumes))
        for _ in range(10):
            self.tick()

    def ask(self, verb, node="", name="", *, number=0, force=False):
        volume = self.volumes[number]
        if not volume.copies.task:
            self.now += 1
            task = Task(f"t{self.now}", verb, node, name, force)
            write_copies(volume.object, replace(volume.copies, task=task))

    def cancel(self, number=0):
        volume = self.volumes[number]
        copies = volume.copies
        if copies.task:
            copies.task.cancelled = True
            write_copies(volume.object, copies)

    def outcome(self, *task, number=0, force=False):
        """Runs a task to its end, and returns its message."""
        self.ask(*task, number=number, force=force)
        self.settle()
        return self.volumes[number].copies.ended.message
