"""The controller of mirrored volumes: collects the arbiter's inputs, and stores its decisions.

It is separate from the controller of volume copies, whose workers may all be busy with long copies. A
primary that has lost its peer blocks its pods' writes until this controller has answered.
"""

from dataclasses import replace
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import BadRequest, Conflict
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    WhyUnplaced,
)
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.features.drbd.control import arbiter, placement, status
from orchestra.features.drbd.control.arbiter import Change, Situation
from orchestra.features.volume_copies.control.inputs import VolumeObserver
from orchestra.features.volume_copies.control.plans.model import VolumeObserved
from orchestra.informers import latest
from orchestra.objects import volumes
from orchestra.objects.nodes.disk_failure import disk_failure
from orchestra.objects.volumes import drbd
from orchestra.objects.volumes.copies import COPIES, seconds_of
from orchestra.objects.volumes.drbd import Mirror, read_mirror
from orchestra.pb import core, storage

log = get_logger("controllers.mirrors")

# Index of the mirrored volumes by the nodes that may have a copy.
_BY_MIRROR_NODE: Final = "mirror-node"
# Several decisions depend on how long something has lasted, and on changes of nodes and of other volumes. So
# each volume is checked regularly: often while it is degraded or has waiting pods, and otherwise rarely.
_BUSY_RECHECK_NS: Final = NS_PER_SECOND
_IDLE_RECHECK_NS: Final = 30 * NS_PER_SECOND
_PROBLEM_CHARS_MAX: Final = 1000


def _mirror_nodes(volume: storage.PersistentVolume) -> list[str]:
    return volumes.holders(volume) if volumes.is_mirrored(volume) else []


def _precondition(volume: storage.PersistentVolume) -> object:
    """Returns the parts of a volume that a decision depends on. If they change, it is not stored."""
    annotations = volume.metadata.annotations
    return volumes.node_of(volume), annotations.get(volumes.MIRROR), annotations.get(COPIES)


class MirrorsReconciler:
    """Reconciles each mirrored volume. A queue key is the volume's name."""

    def __init__(self, context: ControllerContext, why_unplaced: WhyUnplaced) -> None:
        self.queue: WorkQueue[str] = WorkQueue(retry_limit_ms=2000, rng=context.rng)
        self._context = context
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._recorder = context.recorder("volume-mirrors")
        self._observer = VolumeObserver(context, why_unplaced)
        self.informers = (*self._observer.caches.informers, self._observer.nodes)
        self._pods = self._observer.caches.pods
        self._volumes = self._observer.caches.volumes
        # By volume name: the serial of its record, and the monotonic time at which this master first saw it.
        self._serials_seen: dict[str, tuple[int, int]] = {}
        # The volumes whose copies are being compared. A node takes part in only one comparison at a time.
        self._verifying: set[str] = set()
        self._volumes.add_index(_BY_MIRROR_NODE, _mirror_nodes)
        self._volumes.subscribe(self._volume_changed)
        self._pods.subscribe(self._pod_changed, replays=False)
        self._observer.nodes.subscribe(self._node_changed, replays=False)
        context.liveness.subscribe(self._queue_volumes_of)
        context.liveness.on_mirror_reports = self._queue_volumes_of

    def all_keys(self) -> list[str]:
        return [volume.metadata.name for volume in self._volumes.list() if volumes.is_mirrored(volume)]

    def _volume_changed(
        self, old: storage.PersistentVolume | None, new: storage.PersistentVolume | None
    ) -> None:
        if volumes.is_mirrored(latest(old, new)):
            self.queue.add(latest(old, new).metadata.name)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        pod = latest(old, new)
        if pod.spec.volumes:
            for volume in self._observer.volumes_of(pod, volumes.claim_names(pod)):
                self._volume_changed(None, volume)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if old is not None and new is not None and disk_failure(old) != disk_failure(new):
            self._queue_volumes_of(new.metadata.name)

    def _queue_volumes_of(self, node: str) -> None:
        for volume in self._volumes.by_index(_BY_MIRROR_NODE, node):
            self.queue.add(volume.metadata.name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Makes at most one change to the record. Raises: BadRequest if the record is damaged."""
        await self._writes.wait_until_cached(key, self._volumes, self._pods)
        volume = self._volumes.get("", key)
        self._verifying.discard(key)
        if volume is None or not _mirror_nodes(volume) or volumes.is_marked_for_erasure(volume):
            self._serials_seen.pop(key, None)
            return DONE
        observed = self._observer.describe(volume)
        situation = self._situation(observed, read_mirror(volume))
        change = arbiter.decide(situation)
        if (change or situation).mirror.wants_verification:
            self._verifying.add(key)
        if change is not None:
            await self._store(observed, change)
            return DONE
        await self._remove_stranded_pods(observed, situation)
        why = status.why_degraded(situation, volume.spec.claimRef)
        if why is not None:
            nodes = status.nodes_with_overwritten_data(
                situation, volumes.listed_nodes(volume, drbd.OVERWRITTEN_ON)
            )
            await self._annotate(
                volume,
                {drbd.DEGRADED: why[:_PROBLEM_CHARS_MAX], drbd.OVERWRITTEN_ON: ",".join(nodes)},
            )
        is_idle = why == "" and all(pod.spec.nodeName == observed.node for pod in observed.pods)
        return ReconcileResult(_IDLE_RECHECK_NS if is_idle else _BUSY_RECHECK_NS)

    def _situation(self, observed: VolumeObserved, mirror: Mirror) -> Situation:
        volume = observed.volume
        names = [observed.node, *mirror.other_nodes()]
        nodes = {name: self._observer.nodes.get("", name) for name in names}
        reports = {name: observed.mirror_report(name) for name in names}
        lost_since_ns = {name: observed.lost_since_ns(name) for name in names}
        serial, seen_ns = self._serials_seen.get(volume.metadata.name, (0, 0))
        if serial != mirror.serial:
            seen_ns = observed.now_ns
            self._serials_seen[volume.metadata.name] = mirror.serial, seen_ns
        seconds = {
            name: seconds_of(observed.parameters.get(name, "")) or default
            for name, default in drbd.DEFAULT_SECONDS.items()
        }
        is_overdue = abs(observed.wall_seconds - mirror.verified_at) >= seconds[drbd.VERIFY_SECONDS]
        failures = {name: disk_failure(node) for name, node in nodes.items() if node is not None}
        peer_state = self._context.liveness.state(mirror.peer)
        situation = Situation(
            mirror=mirror,
            primary=observed.node,
            reports={name: report for name, report in reports.items() if report is not None},
            # The duration is negative while the master still waits for an agent that is restarting.
            lost_for_ns={name: observed.now_ns - ns for name, ns in lost_since_ns.items() if ns is not None},
            peer_connected_for_ns=observed.now_ns - peer_state.since_ns if peer_state else 0,
            deleted_nodes=frozenset(name for name, node in nodes.items() if node is None),
            disk_failures={name: each for name, each in failures.items() if each is not None},
            addresses={
                name: each.address
                for name, node in nodes.items()
                if node is not None
                # The first address wins. On a dual-stack node, it is the one that other nodes use.
                for each in reversed(node.status.addresses)
                if each.type == "InternalIP"
            },
            unchanged_for_ns=observed.now_ns - seen_ns,
            candidates=()
            if mirror.is_in_sync and not mirror.failing_node
            else placement.candidates(observed, mirror),
            replace_after_ns=seconds[drbd.REPLACE_SECONDS] * NS_PER_SECOND,
            is_verification_due=is_overdue and not self._is_verifying(observed.node, mirror.peer),
            restored_ns=self._context.liveness.restored_ns or 0,
            wall_seconds=observed.wall_seconds,
        )
        try:
            return replace(
                situation,
                wanted_peer=placement.wanted_peer(observed, mirror),
                wants_handover=placement.wants_handover(observed, mirror),
                why_no_failover=placement.why_no_failover(observed, mirror),
            )
        except BadRequest as error:
            # The record of the volume's tasks is damaged. A blocked primary must still get its new link.
            return replace(situation, why_no_failover=error.message)

    def _is_verifying(self, *nodes: str) -> bool:
        return any(
            volume.metadata.name in self._verifying
            for node in nodes
            for volume in self._volumes.by_index(_BY_MIRROR_NODE, node)
        )

    async def _store(self, observed: VolumeObserved, change: Change) -> None:
        """Writes a new record. Raises: Conflict if the volume has changed since the decision."""
        name = observed.volume.metadata.name

        def apply(live: storage.PersistentVolume) -> None:
            if _precondition(live) != _precondition(observed.volume):
                raise Conflict(f'the mirror of persistentvolume "{name}" has changed since it was read')
            arbiter.write_change(live, change)

        volume = await self._writes.mutate(name, observed.volume, apply)
        if change.event is not None:
            log.info(change.event.message, volume=name)
            self._recorder.record(self._observer.claim(volume) or volume, *change.event)

    async def _annotate(self, volume: storage.PersistentVolume, values: dict[str, str]) -> None:
        """Sets these annotations, and removes the empty ones."""

        def apply(live: storage.PersistentVolume) -> None:
            for key, value in values.items():
                live.metadata.annotations.pop(key, None)
                if value:
                    live.metadata.annotations[key] = value

        if any(volume.metadata.annotations.get(key, "") != value for key, value in values.items()):
            await self._writes.mutate(volume.metadata.name, volume, apply)

    async def _remove_stranded_pods(self, observed: VolumeObserved, situation: Situation) -> None:
        """Deletes the pods that a failover or a handover has left on the other node."""
        if arbiter.unconfirmed_nodes(situation):
            return
        reachable, lost = placement.stranded_pods(observed)
        deletions: list[tuple[core.Pod, int | None]] = [(pod, None) for pod in reachable]
        deletions += [(pod, 0) for pod in placement.killed_pods(observed, situation.mirror)]
        if lost and self._has_old_primary_stopped_pods(situation):
            deletions += [(pod, 0) for pod in lost]
        name = observed.volume.metadata.name
        message = f"Deleted because volume {name} is now on node {observed.node}"
        for pod, grace_seconds in deletions:
            deletion = self._writes.disrupt(name, pod, "VolumeMoved", message, grace_seconds=grace_seconds)
            if await unless_gone(deletion):
                self._recorder.record(pod, "Normal", "VolumeMoved", message)

    def _has_old_primary_stopped_pods(self, situation: Situation) -> bool:
        report = situation.report(situation.primary)
        if not report.is_mounted:
            return False
        if not report.HasField("disconnected_ms"):
            # The old primary has been replaced as the peer, or has stopped its pods and become the peer.
            return True
        received_ns = self._context.liveness.mirror_reports[situation.primary].received_ns
        age_ns = self._context.clock.monotonic_ns() - received_ns
        return report.disconnected_ms * NS_PER_MS + age_ns >= placement.PODS_STOPPED_AFTER_NS
