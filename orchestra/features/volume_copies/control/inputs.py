"""Collects the input from which the volume copy controller decides what to do.

The input for one volume is a `VolumeObserved`. It comes from the informers' caches, from what the controller
remembers, and from `context.liveness`. It includes the volume's colocation group. For example, a pod that
mounts two volumes ties both to one node, together with all other pods that mount either.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cache, partial
from posixpath import dirname
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import ControllerContext, WhyUnplaced
from orchestra.control.controllers.plans.pods import is_finished
from orchestra.features.volume_copies.control.plans.model import (
    ColocationGroup,
    ConsecutiveFailures,
    VolumeObserved,
)
from orchestra.informers import BY_NODE, latest
from orchestra.informers.volume_caches import VolumeCaches
from orchestra.objects import volumes
from orchestra.objects.kinds import JOB, NODE
from orchestra.objects.nodes.disk_failure import failed_folders
from orchestra.objects.volumes import links, snapshots
from orchestra.objects.volumes.copies import MOVE, read_copies
from orchestra.objects.volumes.matching import claim_key, is_in_topology
from orchestra.objects.workloads.replacements import job_name_of
from orchestra.pb import batch, core, storage

# The most volumes that are copied to their replicas at the same time.
CONCURRENT_REPLICATIONS_MAX: Final = 4
# The index of volumes by the ids of their current and their last task. Volumes that move together share an
# id.
_BY_TASK: Final = "volume-task"


@dataclass(slots=True)
class VolumeMemory:
    """What the controller remembers about a volume. It is lost when the leader changes."""

    # The key is "task/<the task's id>" for the failures of a task, or for example "replica" for those of the
    # periodic replication.
    failures: dict[str, ConsecutiveFailures] = field(default_factory=dict)
    # The monotonic times at which the last successful replication finished and began.
    replicated_ns: int | None = None
    replication_begun_ns: int | None = None
    next_pause_ns: int = 0
    # The monotonic time at which a pod of the volume last ended. If that is after `replication_begun_ns`, the
    # replica is out of date. The controller also sets it when a task replaces the volume's data, to force a
    # new replication.
    pod_ended_ns: int | None = None
    # The nodes that had no disk space for the replica.
    full_nodes: set[str] = field(default_factory=set)
    # Set when something has changed that may invalidate a running copy.
    changed: asyncio.Event = field(default_factory=asyncio.Event)


def _task_ids(volume: storage.PersistentVolume) -> list[str]:
    try:
        copies = read_copies(volume)
    except BadRequest:
        return []
    return sorted({each.id for each in (copies.task, copies.ended) if each})


class VolumeObserver:
    """Builds the `VolumeObserved` of any volume."""

    def __init__(self, context: ControllerContext, why_unplaced: WhyUnplaced) -> None:
        self._context = context
        self._why_unplaced = why_unplaced
        self._began_ns = context.clock.monotonic_ns()
        self.caches = VolumeCaches(context.informers)
        self.nodes = context.informers.of(NODE)
        self.jobs = context.informers.of(JOB)
        self.caches.volumes.add_index(_BY_TASK, _task_ids)
        # The controller maintains these two: its memory by volume name, and the number of running
        # replications.
        self.memories: dict[str, VolumeMemory] = {}
        self.running_replications = 0
        # When this leader first saw each failed folder, by node and by folder.
        self._failed_since_ns: dict[str, dict[str, int]] = {}
        self.nodes.subscribe(self._node_changed)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        name = latest(old, new).metadata.name
        before = self._failed_since_ns.pop(name, {})
        if folders := failed_folders(new):
            now_ns = self._context.clock.monotonic_ns()
            self._failed_since_ns[name] = {folder: before.get(folder, now_ns) for folder in folders}

    def _disk_failed_since_ns(self, volume: storage.PersistentVolume, node: str) -> int | None:
        by_folder = self._failed_since_ns.get(node)
        return by_folder.get(dirname(volumes.home_of(volume))) if by_folder else None

    def claim(self, volume: storage.PersistentVolume) -> storage.PersistentVolumeClaim | None:
        """Returns the claim that is bound to a volume, if any."""
        claim = self.caches.claims.get(volume.spec.claimRef.namespace, volume.spec.claimRef.name)
        return claim if claim is not None and volumes.are_bound(claim, volume) else None

    def volumes_of(self, pod: core.Pod, names: Sequence[str]) -> list[storage.PersistentVolume]:
        """Returns the volumes of the claims with these names in the pod's namespace, or their sources."""
        claims = (self.caches.claims.get(pod.metadata.namespace, name) for name in names)
        found = (self.caches.volume_of(claim) for claim in claims if claim is not None)
        return [self.caches.volumes.get("", links.source_name(it)) or it for it in found if it is not None]

    def job_of(self, pod: core.Pod) -> batch.Job | None:
        return self.jobs.get(pod.metadata.namespace, job_name_of(pod))

    def _pods(self, volume: storage.PersistentVolume) -> list[core.Pod]:
        claims = filter(None, (self.claim(volume), *self.caches.sharers_of(volume.metadata.name)))
        pods = (pod for claim in claims for pod in self.caches.pods_using(claim_key(claim)))
        return [pod for pod in pods if not is_finished(pod)]

    def _lost_since_ns(self, node: str) -> int | None:
        """Returns the monotonic time from which a node counts as lost, or None if its agent is connected.

        That is the time of the disconnection or, if the agent was expected to restart, the deadline for that.
        The liveness tracker calls such a node "suspect".
        """
        state = self._context.liveness.state(node)
        if state is not None:
            return state.suspect_since_ns()
        # The agent has never connected to this master. Count from the later of two times: when this
        # controller started, and when the master began to accept agents (`opened_ns`, None until then).
        opened_ns = self._context.liveness.opened_ns
        return self._context.clock.monotonic_ns() if opened_ns is None else max(self._began_ns, opened_ns)

    def _is_leaving(self, node: str) -> bool:
        """Whether a node's agent has announced that it or its machine is stopping."""
        state = self._context.liveness.state(node)
        return state is not None and state.is_leaving

    def observe(self, volume: storage.PersistentVolume | None) -> VolumeObserved | None:
        """Returns the input for a volume, or None if the controller has nothing to do with it.

        It handles only the volumes that Orchestra has provisioned on a node. It also skips a volume whose
        data is to be erased after its deletion or that of its claim.
        """
        if volume is None or not volumes.node_of(volume) or volumes.is_marked_for_erasure(volume):
            return None
        if snapshots.source_of(volume):
            # It has no data to replicate until it has been filled from its source.
            return None
        return self.describe(volume)

    def describe(self, volume: storage.PersistentVolume) -> VolumeObserved:
        """Returns the input for a provisioned volume, even for one that `observe` skips."""
        storage_class = self.caches.classes.get("", volume.spec.storageClassName)
        memory = self.memories.get(volume.metadata.name) or VolumeMemory()
        clock = self._context.clock
        liveness = self._context.liveness
        home = self._context.home
        node = volumes.node_of(volume)
        return VolumeObserved(
            volume,
            self._pods(volume),
            self.nodes.list,
            self._lost_since_ns,
            {} if storage_class is None else storage_class.parameters,
            now_ns=clock.monotonic_ns(),
            wall_seconds=clock.wall_ns() // NS_PER_SECOND,
            lease_ns=self._context.lease_ns,
            self_renewal_ns=self._context.sites.self_renewal_ns,
            disk_failed_since_ns=partial(self._disk_failed_since_ns, volume),
            failures=memory.failures,
            replicated_ns=memory.replicated_ns,
            is_replication_limit_reached=self.running_replications >= CONCURRENT_REPLICATIONS_MAX,
            replication_begun_ns=memory.replication_begun_ns,
            next_pause_ns=memory.next_pause_ns,
            pod_ended_ns=memory.pod_ended_ns,
            full_nodes=memory.full_nodes,
            is_leaving=self._is_leaving,
            is_absent_after_planned_stop=liveness.after_planned_stop and liveness.state(node) is None,
            is_in_topology=lambda node: (
                storage_class is None or is_in_topology(storage_class, node.metadata.labels)
            ),
            why_pods_must_stay=self.caches.why_pods_must_stay,
            storage_class=partial(self.caches.classes.get, ""),
            job_of=self.job_of,
            mirror_report=partial(self._context.liveness.mirror_report, volume.metadata.uid),
            find_group=cache(partial(self._group, volume)),
            refuses_copy=lambda pods, holder, node: (
                home is not None and home.refuses_copy(pods, holder, node)
            ),
            why_unplaced=lambda pods, node: self._why_unplaced(
                pods, node, self.caches.pods.by_index(BY_NODE, node.metadata.name)
            ),
        )

    def group_members(
        self, first: storage.PersistentVolume
    ) -> tuple[list[core.Pod], list[storage.PersistentVolume]]:
        """Returns the pods and the other volumes of a volume's colocation group."""
        found = {first.metadata.name: first}
        pods = {}
        # `_task_ids` is empty for a damaged annotation, on which `read_copies` would raise.
        task = read_copies(first).task if _task_ids(first) else None
        if task and task.verb == MOVE:
            # During a move the pods are deleted, so only the task's id may still link the volumes.
            found |= {each.metadata.name: each for each in self.caches.volumes.by_index(_BY_TASK, task.id)}
        unvisited = list(found.values())
        while unvisited:
            for pod in self._pods(unvisited.pop()):
                if pod.metadata.uid in pods:
                    continue
                pods[pod.metadata.uid] = pod
                # Ephemeral volumes are left out, because the replacement of a pod gets new ones.
                names = [each.volumeSource.persistentVolumeClaim.claimName for each in pod.spec.volumes]
                for volume in self.volumes_of(pod, list(filter(None, names))):
                    # A volume that a user has created, such as an NFS share, has no node of its own. It does
                    # not force its other pods onto this node, so the search does not continue from it.
                    if volume.metadata.name not in found and volumes.node_of(volume):
                        unvisited.append(volume)
                    found.setdefault(volume.metadata.name, volume)
        return list(pods.values()), [found[name] for name in sorted(found) if name != first.metadata.name]

    def _group(self, volume: storage.PersistentVolume) -> ColocationGroup:
        pods, others = self.group_members(volume)
        user_volumes = [each for each in others if not volumes.node_of(each)]
        members = (self.observe(each) for each in others)
        return ColocationGroup(pods, [member for member in members if member is not None], user_volumes)
