"""Lists the CSI volumes that are attached to each node in Node.status.volumesAttached.

Orchestra's agents read the VolumeAttachments instead, but operators and other programs read this list.
"""

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.units import NS_PER_MS
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.informers import BY_NODE, latest
from orchestra.informers.attachment_caches import AttachmentCaches
from orchestra.objects.kinds import NODE
from orchestra.pb import core, storage

# The minimum time between two writes of one Node, so that many attachments cost few writes.
_COOLDOWN_NS = 50 * NS_PER_MS


class AttachedVolumesReconciler:
    """Keeps status.volumesAttached equal to a node's completed attachments. A key is a node's name."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._caches = AttachmentCaches(context.informers)
        self._nodes = context.informers.of(NODE)
        self.informers = (self._nodes, self._caches.attachments, self._caches.volumes)
        self._nodes.subscribe(self._node_changed, replays=False)
        self._caches.attachments.subscribe(self._attachment_changed, replays=False)

    def all_keys(self) -> list[str]:
        return list(self._nodes.names())

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if new is not None and (old is None or old.status.volumesAttached != new.status.volumesAttached):
            self.queue.add(new.metadata.name)

    def _attachment_changed(
        self, old: storage.VolumeAttachment | None, new: storage.VolumeAttachment | None
    ) -> None:
        self.queue.add(latest(old, new).spec.nodeName)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Writes a node's list, if it has changed."""
        await self._writes.wait_until_cached(key, self._nodes)
        node = self._nodes.get("", key)
        names = {
            self._caches.unique_name_of(attachment)
            for attachment in self._caches.attachments.by_index(BY_NODE, key)
            if attachment.status.attached and not attachment.metadata.HasField("deletionTimestamp")
        }
        attached = [core.AttachedVolume(name=name, devicePath="") for name in sorted(names) if name]
        if node is None or [each.name for each in node.status.volumesAttached] == [
            each.name for each in attached
        ]:
            return DONE

        def change(live: core.Node) -> None:
            del live.status.volumesAttached[:]
            live.status.volumesAttached.extend(attached)

        await unless_gone(self._writes.mutate(key, node, change, subresource="status"))
        return ReconcileResult(cooldown_ns=_COOLDOWN_NS)
