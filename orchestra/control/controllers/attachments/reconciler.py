"""Creates and deletes the VolumeAttachments of CSI volumes, as `plans.py` decides.

The caches may be stale, and a write that has timed out may still be applied later. So the two rules that
protect a volume's data are preconditions of the transactions:

- An attachment is created only if no other has been created since the cache's revision. The plan has thus
  seen every node to which the volume may be attached.
- An attachment is deleted only if its Node is unchanged. The plan has thus seen the node's volumes in use.
"""

import asyncio
from collections.abc import Iterable
from functools import partial

from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver import WriteOptions
from orchestra.apiserver.reservations import none_created_after, still_absent, unchanged_since_read
from orchestra.base.errors import ApiError, Forbidden, Invalid
from orchestra.base.log import get_logger
from orchestra.control.controllers.attachments import plans
from orchestra.control.controllers.attachments.plans import (
    NodeObserved,
    VolumeObserved,
    VolumePlan,
    VolumeUser,
)
from orchestra.control.controllers.framework.contract import ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import OwnWrites, delete_options
from orchestra.informers import BY_NODE, latest
from orchestra.informers.attachment_caches import AttachmentCaches
from orchestra.objects.kinds import CSI_DRIVER, NODE, VOLUME_ATTACHMENT
from orchestra.objects.nodes.out_of_service import is_out_of_service
from orchestra.objects.pods.fencing import safe_after_ns, with_clock_drift_ns
from orchestra.objects.volumes import are_bound, csi, is_foreign_ephemeral_claim
from orchestra.objects.volumes.matching import claim_keys, reservation_key
from orchestra.pb import core, storage

log = get_logger("controllers.attachdetach")

# The longest back-off after a failed write. It is short, because a pod waits.
_RETRY_LIMIT_MS = 2000


class AttachDetachReconciler:
    """Attaches and detaches CSI volumes. A key in the work queue is a volume's unique name."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(retry_limit_ms=_RETRY_LIMIT_MS, rng=context.rng)
        self._context = context
        self._objects = context.objects
        self._clock = context.clock
        self._recorder = context.recorder("attachdetach-controller")
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._caches = caches = AttachmentCaches(context.informers)
        self._nodes = context.informers.of(NODE)
        self._drivers = context.informers.of(CSI_DRIVER)
        self.informers = (
            caches.pods, caches.claims, caches.volumes, caches.attachments, self._nodes, self._drivers,
        )  # fmt: skip
        # Attachments are created one at a time, because each creation fails the precondition of the others.
        self._creation_lock = asyncio.Lock()
        # The revision of the last attachment that this controller has created.
        self._created_revision = 0
        # For each volume, by the uid of each of its pods: the reason and message of the pod's last Event.
        self._last_events: dict[str, dict[str, tuple[str, str]]] = {}
        self._started_ns = context.clock.monotonic_ns()
        # When each recently deleted Node was deleted, in monotonic time.
        self._deleted_ns: dict[str, int] = {}
        # `all_keys` covers the objects that exist already.
        caches.pods.subscribe(self._pod_changed, replays=False)
        caches.claims.subscribe(self._claim_changed, replays=False)
        caches.volumes.subscribe(self._volume_changed, replays=False)
        caches.attachments.subscribe(self._attachment_changed, replays=False)
        self._nodes.subscribe(self._node_changed, replays=False)
        self._drivers.subscribe(self._driver_changed, replays=False)
        context.liveness.subscribe(self._enqueue_attached_to)

    def all_keys(self) -> list[str]:
        """Returns the unique names of all CSI volumes."""
        caches = self._caches
        names = [*map(csi.unique_name_of, caches.volumes.list())]
        names += map(caches.unique_name_of, caches.attachments.list())
        return [name for name in dict.fromkeys(names) if name]

    def _enqueue(self, names: Iterable[str]) -> None:
        for name in names:
            if name:
                self.queue.add(name)

    def _enqueue_of_claim(self, key: str) -> None:
        self._enqueue(map(csi.unique_name_of, self._caches.volumes_for(key)))

    def _enqueue_attached_to(self, node: str) -> None:
        self._enqueue(map(self._caches.unique_name_of, self._caches.attachments.by_index(BY_NODE, node)))

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        pod = latest(old, new)
        keys = claim_keys(pod) if pod.spec.nodeName else []
        if keys and _demand(old) != _demand(new):
            for key in keys:
                self._enqueue_of_claim(key)

    def _claim_changed(
        self, old: storage.PersistentVolumeClaim | None, new: storage.PersistentVolumeClaim | None
    ) -> None:
        volume = self._caches.volumes.get("", latest(old, new).spec.volumeName)
        if volume is not None:
            self._enqueue([csi.unique_name_of(volume)])

    def _volume_changed(
        self, old: storage.PersistentVolume | None, new: storage.PersistentVolume | None
    ) -> None:
        self._enqueue([csi.unique_name_of(latest(old, new))])

    def _attachment_changed(
        self, old: storage.VolumeAttachment | None, new: storage.VolumeAttachment | None
    ) -> None:
        self._enqueue([self._caches.unique_name_of(latest(old, new))])

    def _driver_changed(self, old: storage.CSIDriver | None, new: storage.CSIDriver | None) -> None:
        if csi.needs_attachment(old) != csi.needs_attachment(new):
            driver = latest(old, new).metadata.name
            self._enqueue(name for name in self.all_keys() if csi.split_unique_name(name)[0] == driver)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        name = latest(old, new).metadata.name
        if new is None:
            self._record_deletion(name)
        if old is None or new is None or _attach_settings(old) != _attach_settings(new):
            self._enqueue_attached_to(name)
            for pod in self._caches.pods.by_index(BY_NODE, name):
                self._pod_changed(None, pod)
        else:
            self._enqueue(sorted(set(old.status.volumesInUse) - set(new.status.volumesInUse)))

    def _record_deletion(self, node: str) -> None:
        """Records when a Node was deleted, and forgets the deletions after which every wait is over."""
        now_ns = self._clock.monotonic_ns()
        oldest_ns = now_ns - plans.FORCE_DETACH_NS - safe_after_ns(self._context.lease_ns)
        self._deleted_ns = {name: at_ns for name, at_ns in self._deleted_ns.items() if at_ns > oldest_ns}
        self._deleted_ns[node] = now_ns

    async def reconcile(self, key: str) -> ReconcileResult:
        """Takes the next steps for one volume."""
        caches = self._caches
        await self._writes.wait_until_cached(key, caches.attachments)
        # The other caches must show the pod for which an attachment was created, or it would be detached.
        revisions = [int(each.metadata.resourceVersion) for each in caches.attachments_of(key)]
        for informer in self.informers:
            await informer.wait_revision(max(revisions, default=0))
        observed, plan = self._plan(key)
        self._record_events(key, plan.events)
        for attachment, fencing in plan.unfence:
            await self._writes.mutate(key, attachment, partial(_unfence, fencing))
        for detach in plan.detach:
            await self._detach(key, detach, observed)
        if plan.attach:
            await self._attach_next(key)
        return ReconcileResult(min(plan.deadlines_ns, default=None))

    def _plan(self, key: str) -> tuple[VolumeObserved, VolumePlan]:
        caches = self._caches
        volumes = caches.volumes_named(key)
        attachments = caches.attachments_of(key)
        driver, _ = csi.split_unique_name(key)
        users: list[VolumeUser] = []
        if csi.needs_attachment(self._drivers.get("", driver)):
            users = [VolumeUser(pod, volume) for volume in volumes for pod in self._pods_wanting(volume)]
        node_names = [user.pod.spec.nodeName for user in users] + [each.spec.nodeName for each in attachments]
        observed = VolumeObserved(
            name=key,
            volumes={volume.metadata.name: volume for volume in volumes},
            users=users,
            attachments=attachments,
            nodes={
                name: NodeObserved(
                    self._nodes.get("", name),
                    self._down_since_ns(name),
                    self._context.long_leases.is_over(name),
                )
                for name in node_names
            },
            lease_ns=self._context.lease_ns,
        )
        return observed, plans.plan_volume(observed, self._clock.monotonic_ns(), self._clock.wall_ns())

    def _pods_wanting(self, volume: storage.PersistentVolume) -> list[core.Pod]:
        key = reservation_key(volume)
        claim = self._caches.claim(key)
        if claim is None or not are_bound(claim, volume):
            return []
        return [
            pod
            for pod in self._caches.pods_using(key)
            if plans.wants_volumes(pod) and not is_foreign_ephemeral_claim(claim, pod)
        ]

    def _down_since_ns(self, node: str) -> int | None:
        """Returns since when a node's agent has not renewed its lease, or None if it is connected.

        That time may be in the future, because a node whose site is cut off renews its own lease.
        """
        lost_ns = self._lost_since_ns(node)
        if lost_ns is None:
            return None
        return lost_ns + with_clock_drift_ns(self._context.sites.self_renewal_ns(node, lost_ns))

    def _lost_since_ns(self, node: str) -> int | None:
        liveness = self._context.liveness
        state = liveness.state(node)
        if state is not None:
            return state.suspect_since_ns()
        if liveness.opened_ns is None:
            return self._clock.monotonic_ns()
        # The agent may have been connected to the previous leader, or to this one until its Node was deleted.
        return max(self._started_ns, liveness.opened_ns, self._deleted_ns.get(node, 0))

    async def _attach_next(self, key: str) -> None:
        """Creates one missing attachment. The informer then queues the volume again, for the next one."""
        attachments = self._caches.attachments
        async with self._creation_lock:
            await attachments.wait_revision(self._created_revision)
            # The plan is made again, so that it is based on exactly the revision in the precondition.
            options = WriteOptions(
                preconditions=(none_created_after(VOLUME_ATTACHMENT, attachments.revision),)
            )
            observed, plan = self._plan(key)
            if not plan.attach:
                return
            try:
                created = await self._objects.create(plan.attach[0], write_options=options)
            except ApiError as error:
                if error.is_from_review or isinstance(error, Forbidden | Invalid):
                    self._record_refusal(observed, plan.attach[0], error)
                raise
            self._created_revision = int(self._writes.expect(key, created).metadata.resourceVersion)

    def _record_refusal(
        self, observed: VolumeObserved, attachment: storage.VolumeAttachment, error: ApiError
    ) -> None:
        for user in observed.users:
            if user.pod.spec.nodeName == attachment.spec.nodeName:
                self._recorder.record(
                    *plans.failure_event(user, f"cannot create the VolumeAttachment: {error}")
                )

    async def _detach(self, key: str, detach: plans.Detach, observed: VolumeObserved) -> None:
        attachment = detach.attachment
        name = attachment.spec.nodeName
        node = observed.nodes[name].node
        is_as_planned = still_absent(NODE, "", name) if node is None else unchanged_since_read(node)
        deleted, _ = await self._objects.delete(
            VOLUME_ATTACHMENT,
            "",
            attachment.metadata.name,
            # A forced detach depends on the attachment's annotation, so that must be current too.
            delete_options(attachment, unchanged=bool(detach.forced_because)),
            write_options=WriteOptions(preconditions=(is_as_planned,)),
        )
        self._writes.expect(key, deleted)
        if detach.forced_because:
            log.warning("volume is force-detached", volume=key, node=name, why=detach.forced_because)
            volume = observed.volumes.get(attachment.spec.source.persistentVolumeName)
            message = f"The volume is detached from node {name} without an unmount: {detach.forced_because}"
            self._recorder.record(volume or attachment, "Warning", "ForceDetached", message)

    def _record_events(self, key: str, events: Iterable[plans.PodEvent]) -> None:
        """Records the Events that differ from their pods' last ones."""
        before = self._last_events.pop(key, {})
        after = {}
        for event in events:
            uid = event.pod.metadata.uid
            after[uid] = event.reason, event.message
            # A pod that has not waited, or that ran before this master led, gets no Event of success.
            is_news = after[uid] != before[uid] if uid in before else event.reason != plans.ATTACHED
            if event.reason and is_news:
                self._recorder.record(*event)
        if after:
            self._last_events[key] = after


def _demand(pod: core.Pod | None) -> tuple[bool, str]:
    """Returns the changeable properties of a pod on which the plans of its volumes depend."""
    return (False, "") if pod is None else (plans.wants_volumes(pod), csi.fencing_for([pod]))


def _attach_settings(node: core.Node) -> tuple[bool, bool]:
    """Returns the properties of a Node on which the plans of all its volumes depend."""
    return csi.CONTROLLER_MANAGED in node.metadata.annotations, is_out_of_service(node)


def _unfence(fencing: str, attachment: storage.VolumeAttachment) -> bool:
    present = csi.fencing_of(attachment)
    if present in ("", fencing):
        return False
    del attachment.metadata.annotations[present]
    if fencing:
        attachment.metadata.annotations[fencing] = "true"
    return True
