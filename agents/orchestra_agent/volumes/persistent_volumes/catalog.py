"""The node's in-memory view of PersistentVolumes and PersistentVolumeClaims, and of the pods that use them.

When the masters' store is restored from a backup, its objects can be older than the data on this node. So the
node remembers the newest PersistentVolume object that it has seen for each of its volumes, and does not act
on an older one. resourceVersions from before and after a restore are not comparable. So each PersistentVolume
counts its own changes in an annotation, which `version_of` reads.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from typing import NamedTuple

from orchestra.objects.copying import copy_of
from orchestra.objects.volumes import are_bound, why_held
from orchestra.objects.volumes.versions import version_of
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, storage

OUTDATED_MESSAGE = "the masters' store is older than this node's disk, as after restoring a backup"
_ERASED_MESSAGE = (
    "the data was erased because its claim was deleted, and the store is from a backup before that: "
    "restore the volume from a backup, or delete the claim to start over"
)


class StaleMount(NamedTuple):
    """A running pod has another directory than the one that is now its volume's folder."""

    # The pod writes there, and the directory still exists.
    has_newer_data: bool
    why: str


class VolumeCatalog:
    """The volumes and claims that the master has sent, and the local state of each volume."""

    def __init__(self) -> None:
        # The volumes, by name.
        self.volumes: dict[str, storage.PersistentVolume] = {}
        # The claims, by namespace and name.
        self.claims: dict[tuple[str, str], storage.PersistentVolumeClaim] = {}
        # The cluster's CSIDrivers and this node's VolumeAttachments, by name.
        self.csi_drivers: dict[str, storage.CSIDriver] = {}
        self.attachments: dict[str, storage.VolumeAttachment] = {}
        # The id of the newest list of volumes in use that the master has stored.
        self.volumes_in_use_stored = 0
        # True once a master has sent its complete list. Until then the objects may be those saved by `dump`.
        self.is_current = False
        # The error that keeps the node from provisioning or erasing a volume, by the volume's name.
        self.failures: dict[str, str] = {}
        # The newest PersistentVolume object received for each volume that is or was on this node, by name.
        # `known_volumes.py` maintains this attribute and `erased`.
        self.last_known: dict[str, storage.PersistentVolume] = {}
        # The volumes that the node has erased, but that a store restored from a backup lists again.
        self.erased: set[str] = set()
        # The mirrored volumes that are mounted and writable on this node, by name. The value is the size in
        # bytes that the file system is known to have. `features/drbd` maintains it.
        self.usable_drbd_volumes: dict[str, int] = {}
        # By uid, the pods that may have a path of the node open, as a hostPath or through a claim.
        self.host_path_users: dict[str, core.Pod] = {}
        # The real paths of the host folders that are being restored. No pod starts with one.
        self.held_folders: set[str] = set()
        # By the volume's name and the pod's uid.
        self._stale_mounts: dict[str, dict[str, StaleMount]] = {}
        # Collects the initial list of a new session with a master. None once that list is complete.
        self._initial_list: VolumeCatalog | None = None
        # The names of the volumes that each pod uses, by the pod's uid.
        self._used: dict[str, set[str]] = {}
        # For each volume copy that is pausing pods right now, the uids of those pods.
        self._pauses: list[set[str]] = []
        # When each pod's last pause ended, on the event loop's clock, by the pod's uid.
        self._paused_until: dict[str, float] = {}
        # The uids of the pods that still use a volume while they stop, but that the master no longer lists.
        self._unlisted: set[str] = set()
        self._listeners: list[Callable[[], None]] = []

    def subscribe(self, changed: Callable[[], None]) -> Callable[[], None]:
        """Calls `changed` after each change of the objects, or of the pods that use them.

        Returns a function that ends the subscription.
        """
        self._listeners.append(changed)
        return lambda: self._listeners.remove(changed)

    async def wait_for(self, predicate: Callable[[], bool]) -> None:
        """Waits until `predicate` returns True. It is evaluated again after each change of the catalog."""
        changed = asyncio.Event()
        unsubscribe = self.subscribe(changed.set)
        try:
            while not predicate():
                await changed.wait()
                changed.clear()
        finally:
            unsubscribe()

    def fail(self, volume: str, why: str) -> None:
        """Records a volume's error, and wakes the pods that wait for the volume."""
        self.failures[volume] = why
        self._notify()

    def check_again(self, volume: str) -> None:
        """Makes the provisioner look at a volume's folder, as if the master had sent the volume again."""
        if volume not in self.failures:
            self._renew(volume)

    def _renew(self, volume: str) -> None:
        if volume in self.volumes:
            self.volumes[volume] = copy_of(self.volumes[volume])
            self._notify()

    def set_stale_mounts(self, volume: str, by_pod_uid: dict[str, StaleMount]) -> None:
        before = self._stale_mounts.pop(volume, {})
        if by_pod_uid:
            self._stale_mounts[volume] = by_pod_uid
        if by_pod_uid != before:
            self._renew(volume)

    def stale_mount(self, volume: str, *, except_uid: str = "") -> StaleMount | None:
        """Returns one of a pod that has not ended, if possible one with newer data."""
        mounts = self._stale_mounts.get(volume, {}).items()
        return max(
            (it for uid, it in mounts if uid != except_uid and volume in self.used_by(uid)), default=None
        )

    def why_data_elsewhere(self, volume: str, *, except_uid: str = "") -> str:
        """Returns "" unless a pod writes the volume's data to another directory than its folder."""
        mount = self.stale_mount(volume, except_uid=except_uid)
        return mount.why if mount and mount.has_newer_data else ""

    def set_drbd_size(self, volume: str, size: int | None) -> None:
        """Updates `usable_drbd_volumes`. None means that pods cannot start with the volume."""
        if self.usable_drbd_volumes.get(volume) != size:
            self.usable_drbd_volumes.pop(volume, None)
            if size is not None:
                self.usable_drbd_volumes[volume] = size
            self._notify()

    def volume_of(self, namespace: str, name: str) -> storage.PersistentVolume | None:
        """Returns the volume that is bound to the claim with this namespace and name, or None."""
        claim = self.claims.get((namespace, name))
        volume = self.volumes.get(claim.spec.volumeName) if claim is not None else None
        return volume if claim is not None and volume is not None and are_bound(claim, volume) else None

    def is_outdated(self, name: str) -> bool:
        """Whether the master lists an older version of a volume than this node knows.

        The node reports its newer object to the master, and leaves the volume alone until the master has
        caught up. That also holds while the node reconnects, and still has the previous session's list.
        """
        listed = self.volumes.get(name)
        known = self.last_known.get(name)
        if listed is None or known is None or name in self.erased:
            return False
        return version_of(known) > version_of(listed)

    def why_erased(self, name: str) -> str:
        """Returns an error message if the master lists a volume that the node has erased, and else ""."""
        return _ERASED_MESSAGE if name in self.erased else ""

    def why_unusable(self, volume: storage.PersistentVolume) -> str:
        """Returns why no pod may start with a volume, whatever is on the disk, or ""."""
        name = volume.metadata.name
        return OUTDATED_MESSAGE if self.is_outdated(name) else why_held(volume) or self.why_erased(name)

    def used_by(self, uid: str) -> set[str]:
        """Returns the names of the volumes that a pod may have open."""
        return self._used.get(uid, set())

    def _notify(self) -> None:
        for changed in tuple(self._listeners):
            changed()

    def start_list(self) -> None:
        """Begins a new session with a master, whose initial list replaces all objects once it is complete."""
        self._initial_list = VolumeCatalog()
        self.is_current = False

    def handle(self, orders: wire.Orders) -> None:
        """Applies a batch of updates. `orders.synced` is set in the last batch of the initial list."""
        target = self._initial_list or self
        has_changed = False
        for order in orders.orders:
            if target._apply_update(order):
                has_changed = True
        if orders.synced:
            self.volumes = target.volumes
            self.claims = target.claims
            self.csi_drivers = target.csi_drivers
            self.attachments = target.attachments
            self.volumes_in_use_stored = target.volumes_in_use_stored
            self._initial_list = None
            self.is_current = True
        if orders.synced or (has_changed and target is self):
            self._notify()

    def _apply_update(self, order: wire.Order) -> bool:
        """Applies one update, and returns whether it concerned the catalog."""
        field = order.object.WhichOneof("object")
        # The objects are copied, because a reference to a part of a message keeps all of it in memory.
        if field == "persistent_volume":
            volume = storage.PersistentVolume()
            volume.CopyFrom(order.object.persistent_volume)
            self.volumes[volume.metadata.name] = volume
            if order.removed:
                del self.volumes[volume.metadata.name]
        elif field == "persistent_volume_claim":
            claim = storage.PersistentVolumeClaim()
            claim.CopyFrom(order.object.persistent_volume_claim)
            key = claim.metadata.namespace, claim.metadata.name
            self.claims[key] = claim
            if order.removed:
                del self.claims[key]
        elif field == "csi_driver":
            driver = storage.CSIDriver.FromString(order.object.csi_driver)
            self.csi_drivers[driver.metadata.name] = driver
            if order.removed:
                del self.csi_drivers[driver.metadata.name]
        elif field == "volume_attachment":
            attachment = storage.VolumeAttachment.FromString(order.object.volume_attachment)
            self.attachments[attachment.metadata.name] = attachment
            if order.removed:
                del self.attachments[attachment.metadata.name]
        elif field == "volumes_in_use_stored":
            self.volumes_in_use_stored = order.object.volumes_in_use_stored
        else:
            return False
        return True

    def load(self, saved: bytes) -> None:
        """Adds the objects that `dump` has serialized. Call it after `last_known` has been filled.

        The two are saved separately. Where `last_known` has a newer object, the node uses that one.
        """
        for order in wire.Orders.FromString(saved).orders:
            self._apply_update(order)
        for name, known in self.last_known.items():
            if self.is_outdated(name) and self.volumes[name].metadata.uid == known.metadata.uid:
                self.volumes[name] = known
        self._notify()

    def dump(self) -> bytes:
        """Serializes the objects for `load`, to be saved on the node's disk.

        VolumeAttachments are left out, because a volume may be detached while the node is down.
        """
        objects = [wire.OrderedObject(persistent_volume=volume) for volume in self.volumes.values()]
        objects += [wire.OrderedObject(persistent_volume_claim=claim) for claim in self.claims.values()]
        objects += [
            wire.OrderedObject(csi_driver=each.SerializeToString()) for each in self.csi_drivers.values()
        ]
        orders = wire.Orders(orders=[wire.Order(object=each) for each in objects])
        return orders.SerializeToString(deterministic=True)

    def users(self, volume: str) -> set[str]:
        """Returns the uids of the pods that may have the volume open."""
        return {uid for uid, used in self._used.items() if volume in used}

    def mark_pod_unlisted(self, uid: str) -> None:
        """Records that the master no longer lists a pod: it was force-deleted, or the store was restored."""
        if uid in self._used:
            self._unlisted.add(uid)

    def unlisted_users(self, volume: str) -> set[str]:
        """Returns the volume's `users` that the master no longer lists, although they may still write."""
        return self.users(volume) & self._unlisted

    def use(self, uid: str, volumes: set[str]) -> None:
        """Records which volumes a pod uses. Pass an empty set once its processes are gone."""
        before = self._used.pop(uid, set())
        if volumes:
            self._used[uid] = volumes
        else:
            self._unlisted.discard(uid)
        if before != volumes:
            self._notify()

    def release_host_paths(self, uid: str) -> None:
        """Removes a pod from `host_path_users`."""
        if self.host_path_users.pop(uid, None) is not None:
            self._notify()

    @contextlib.contextmanager
    def pausing(self, pods: set[str]) -> Iterator[None]:
        """Records that a volume copy pauses the pods with these uids during a `with` block."""
        self._pauses.append(pods)
        try:
            yield
        finally:
            self._pauses.remove(pods)
            ends = self._paused_until | dict.fromkeys(pods, asyncio.get_running_loop().time())
            self._paused_until = {
                uid: end for uid, end in ends.items() if uid in self._used or uid in self.host_path_users
            }

    def was_paused(self, uid: str, since: float) -> bool:
        """Returns whether a volume copy has paused a pod since a time on the event loop's clock.

        A probe of the pod that fails during such a pause is not reported as a failure.
        """
        if any(uid in pods for pods in self._pauses):
            return True
        return uid in self._paused_until and self._paused_until[uid] >= since
