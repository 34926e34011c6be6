"""Tracks the disk space on each node, so that the scheduler places pods where their new volumes fit.

The built-in provisioner creates each volume as a subdirectory of a "folder" on the pod's node. The folder is
VOLUMES_FOLDER inside the agent's data directory, or an absolute path that the StorageClass names. The tracker
assumes that no two folders share a disk. A StorageClass of this provisioner has one of three space rules:

- "measured": a new claim must fit into the disk's free space;
- "reserved": in addition, the sum of the volumes' declared sizes (`spec.capacity`) must fit on the disk;
- "unchecked": any claim fits.

For CSI drivers, the tracker uses their CSIStorageCapacity objects instead.

The tracker keeps totals for each disk, so that checking a node does not iterate over volumes. The agents
measure and report the free space. Those measurements stay in memory, because they change all the time.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple, TypeVar

from orchestra.objects import volumes
from orchestra.objects.kinds import ApiObject, name_of
from orchestra.objects.selectors import Selector, selector_from
from orchestra.pb import storage

K = TypeVar("K")

# The number of bytes that stands in for a size that is neither measured nor declared.
UNLIMITED: Final = 1 << 80


class DiskDemand(NamedTuple):
    """The space that the unbound claims of one pod would need on one disk of one node."""

    node: str
    folder: str
    # Whether one of the claims has a "reserved" class. If so, the claims must fit beside the declared sizes
    # of all existing "reserved" and "measured" volumes; otherwise only beside those of "reserved" volumes.
    reserves: bool
    # The node's allocatable ephemeral-storage in bytes. It is used as the disk's size for VOLUMES_FOLDER.
    allocatable: int
    requested_bytes: int


class _ClassSettings(NamedTuple):
    """The settings of a StorageClass that the tracker needs."""

    provisioner: str
    # One of `volumes.SPACE_RULES`.
    rule: str
    # None if the class is "unchecked", or has another provisioner than the built-in one.
    folder: str | None


_UNKNOWN_CLASS: Final = _ClassSettings("", volumes.SPACE_UNCHECKED, None)


class _CsiCapacity(NamedTuple):
    """A CSIStorageCapacity: the nodes that it applies to, and the largest volume that they can provision."""

    nodes: Selector
    max_volume_bytes: int
    free_bytes: int


class _AssumedClaim(NamedTuple):
    """A claim for which the scheduler has selected a node, and whose volume does not exist yet."""

    node: str
    class_name: str
    requested_bytes: int


class CapacityTracker:
    """Computes the space that is available for new volumes on each disk.

    Subscribe `object_changed` to the informers of PersistentVolumes, claims, StorageClasses, CSIDrivers and
    CSIStorageCapacities, or pass a fixed set of such `objects`.

    on_room: called when unschedulable pods should be retried: a demand that was passed to
        `notify_when_satisfiable` now fits, a CSIDriver has changed, or a CSI driver reports more capacity.
    """

    def __init__(self, objects: Iterable[ApiObject] = (), on_room: Callable[[], None] = lambda: None) -> None:
        self._on_room = on_room
        self._classes: dict[str, _ClassSettings] = {}
        # (node, folder) -> class name -> the declared bytes of the volumes there. A volume also counts on
        # each other node that keeps a copy of its data, such as a replica for failover.
        self._volume_bytes: dict[tuple[str, str], Counter[str]] = {}
        # (node, folder) -> the bytes of new mirrored volumes. Their copies take their full size from the disk
        # at once, which the measurements may not show yet.
        self._unallocated_bytes: Counter[tuple[str, str]] = Counter()
        # A claim's uid -> the number of volumes whose claimRef has that uid.
        self._claims_with_volumes: Counter[str] = Counter()
        # By the claim's uid.
        self._assumed_claims: dict[str, _AssumedClaim] = {}
        # Node -> class name -> the sum of the requested bytes in `_assumed_claims`.
        self._assumed_bytes: dict[str, Counter[str]] = {}
        # Node -> the free bytes on the disk with the agent's data directory.
        self.free_bytes: dict[str, int] = {}
        # Node -> folder -> (size, free space) of the folder's disk in bytes, or (0, 0) if the node lacks that
        # directory. A node is absent if its agent does not measure folders.
        self._folders: dict[str, Mapping[str, tuple[int, int]]] = {}
        # Folder -> the number of nodes on which it exists.
        self._nodes_with_folder: Counter[str] = Counter()
        # Node -> (folder, `DiskDemand.reserves`) -> the smallest demand that did not fit.
        self._unmet_demands: dict[str, dict[tuple[str, bool], DiskDemand]] = {}
        # The names of the CSIDrivers that have `storageCapacity: true`.
        self._drivers_with_capacity: set[str] = set()
        # The names of those with `preventPodSchedulingIfMissing: true`.
        self.required_drivers: set[str] = set()
        # Class name -> label key -> label value -> uid -> CSIStorageCapacity. Each object is indexed by the
        # alphabetically first of its `nodeTopology.matchLabels`, so that a lookup by a node's labels skips
        # the objects of other nodes. Without `matchLabels`, the label key and value are both "".
        self._csi_capacities: dict[str, dict[str, dict[str, dict[str, _CsiCapacity]]]] = {}
        # An unbound claim's uid -> the nodes for which its provisioner has recently refused to create a
        # volume.
        self._refused_nodes: dict[str, set[str]] = {}
        for obj in objects:
            self.object_changed(None, obj)

    def object_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        """An informer's handler: `old` is None for a new object, and `new` is None for a deleted one."""
        obj = old if new is None else new
        if isinstance(obj, storage.PersistentVolume):
            old_volume = old if isinstance(old, storage.PersistentVolume) else None
            self._volume_changed(old_volume, None if new is None else obj)
        elif isinstance(obj, storage.PersistentVolumeClaim):
            old_claim = old if isinstance(old, storage.PersistentVolumeClaim) else None
            self._claim_changed(old_claim, None if new is None else obj)
        elif isinstance(obj, storage.StorageClass):
            self._classes[obj.metadata.name] = _ClassSettings(
                obj.provisioner, volumes.space_rule(obj), volumes.checked_folder(obj)
            )
            if new is None:
                del self._classes[obj.metadata.name]
        elif isinstance(obj, storage.CSIDriver):
            self._drivers_with_capacity.discard(obj.metadata.name)
            if new is not None and obj.spec.storageCapacity:
                self._drivers_with_capacity.add(obj.metadata.name)
            self.required_drivers.discard(obj.metadata.name)
            if new is not None and obj.spec.preventPodSchedulingIfMissing:
                self.required_drivers.add(obj.metadata.name)
            self._on_room()
        elif isinstance(obj, storage.CSIStorageCapacity):
            self._csi_capacity_changed(obj, exists=new is not None)

    def _volume_changed(
        self, old: storage.PersistentVolume | None, new: storage.PersistentVolume | None
    ) -> None:
        for volume, sign in ((new, 1), (old, -1)):
            if volume is not None:
                _add(self._claims_with_volumes, volume.spec.claimRef.uid, sign)
                volume_directory = volumes.home_of(volume)
                folder = volume_directory.rpartition("/")[0]
                capacity = volume.spec.capacity
                # This is empty unless the built-in provisioner has created the volume, so others are not
                # counted.
                nodes_with_data = volumes.holders(volume)
                is_new_mirror = (
                    volumes.is_mirrored(volume) and volumes.PROVIDED not in volume.metadata.annotations
                )
                for node in nodes_with_data:
                    if is_new_mirror:
                        _add(self._unallocated_bytes, (node, folder), sign * volumes.storage_bytes(capacity))
                    by_class = self._volume_bytes.setdefault((node, folder), Counter())
                    class_name = volumes.storage_class_name_of(volume)
                    _add(by_class, class_name, sign * volumes.storage_bytes(capacity))
                    if not by_class:
                        del self._volume_bytes[node, folder]
        if new is not None:
            self.forget_claim(new.spec.claimRef.uid)
        if old is not None:
            for node in volumes.holders(old):
                self._notify_if_room(node)

    def _claim_changed(
        self, old: storage.PersistentVolumeClaim | None, new: storage.PersistentVolumeClaim | None
    ) -> None:
        node = None if new is None else new.metadata.annotations.get(volumes.SELECTED_NODE)
        if new is not None and node:
            # If the claim is bound already, change nothing: `_volume_changed` stops counting the claim when
            # it starts to count its volume.
            if not new.spec.volumeName:
                self.assume_claim(new, node)
        elif old is not None and (new is None or volumes.SELECTED_NODE in old.metadata.annotations):
            self.forget_claim(_claim_id(old))
        refused = refused_node(old, new)
        if old is not None and (new is None or new.spec.volumeName):
            self._refused_nodes.pop(_claim_id(old), None)
        elif old is not None and refused:
            earlier = self.refused_nodes(old)
            # A refused node is selected again only if no other fits. The others then get another turn.
            self._refused_nodes[_claim_id(old)] = {refused} if refused in earlier else {refused, *earlier}

    def refused_nodes(self, claim: storage.PersistentVolumeClaim) -> set[str]:
        """Returns the nodes for which a claim's provisioner has recently refused to create its volume."""
        return self._refused_nodes.get(_claim_id(claim), set())

    def _csi_capacity_changed(self, obj: storage.CSIStorageCapacity, *, exists: bool) -> None:
        if not obj.HasField("nodeTopology"):
            return
        key, value = min(obj.nodeTopology.matchLabels.items(), default=("", ""))
        by_value = self._csi_capacities.setdefault(obj.storageClassName, {}).setdefault(key, {})
        capacities = by_value.setdefault(value, {})
        before = capacities.pop(obj.metadata.uid, None)
        if exists:
            amount = obj.maximumVolumeSize if obj.HasField("maximumVolumeSize") else obj.capacity
            limit = volumes.storage_bytes({"storage": amount})
            free = volumes.storage_bytes({"storage": obj.capacity}) or limit
            capacities[obj.metadata.uid] = _CsiCapacity(selector_from(obj.nodeTopology), limit, free)
            if before is None or limit > before.max_volume_bytes:
                self._on_room()
        elif not capacities:
            del by_value[value]

    def assume_claim(self, claim: storage.PersistentVolumeClaim, node: str) -> None:
        """Counts a claim's full size against a node until its volume exists. Idempotent."""
        uid = _claim_id(claim)
        class_name = volumes.storage_class_name_of(claim)
        assumed = _AssumedClaim(node, class_name, volumes.storage_bytes(claim.spec.resources.requests))
        if uid not in self._claims_with_volumes and self._assumed_claims.get(uid) != assumed:
            self.forget_claim(uid)
            self._assumed_claims[uid] = assumed
            _add(self._assumed_bytes.setdefault(node, Counter()), class_name, assumed.requested_bytes)

    def forget_claim(self, uid: str) -> None:
        """Undoes `assume_claim`, if the claim is assumed. `uid` is the claim's `_claim_id`."""
        if uid in self._assumed_claims:
            node, class_name, size = self._assumed_claims.pop(uid)
            _add(self._assumed_bytes[node], class_name, -size)
            self._notify_if_room(node)

    def assumed_node(self, claim: storage.PersistentVolumeClaim) -> str:
        """Returns the node on which a claim is assumed, or "" if it is not assumed."""
        assumed = self._assumed_claims.get(_claim_id(claim))
        return "" if assumed is None else assumed.node

    def record_free_bytes(self, node: str, free: int) -> None:
        """Records the measured free space of the disk that holds the data directory of a node's agent."""
        self.free_bytes[node] = free
        self._notify_if_room(node)

    def record_folder_sizes(self, node: str, folders: Mapping[str, tuple[int, int]]) -> None:
        """Records the measured (size, free space) of each folder of a node. A missing folder has (0, 0)."""
        self._count_folders(node, -1)
        self._folders[node] = folders
        self._count_folders(node, 1)
        self._notify_if_room(node)

    def folder_sizes(self, node: str) -> Mapping[str, tuple[int, int]] | None:
        """Returns what `record_folder_sizes` last recorded, or None if the agent measures no folders."""
        return self._folders.get(node)

    def forget_node(self, node: str) -> None:
        """Drops the measurements of a node that was deleted."""
        self._count_folders(node, -1)
        for by_node in (self.free_bytes, self._folders, self._unmet_demands):
            by_node.pop(node, None)
        if not self._assumed_bytes.get(node):
            self._assumed_bytes.pop(node, None)

    def _count_folders(self, node: str, sign: int) -> None:
        """Adds a node's existing folders to `_nodes_with_folder` (sign 1), or subtracts them (sign -1)."""
        for folder, (size, _) in self._folders.get(node, {}).items():
            if size:
                _add(self._nodes_with_folder, folder, sign)

    def available_bytes(self, demand: DiskDemand) -> int:
        """Returns the space that is left for new volumes on the disk that a demand refers to."""
        disk_size, free = self._disk(demand)
        unreserved = disk_size
        for class_name, declared_bytes in self._volume_bytes.get((demand.node, demand.folder), {}).items():
            rule = self._classes.get(class_name, _UNKNOWN_CLASS).rule
            if rule == volumes.SPACE_RESERVED or (demand.reserves and rule == volumes.SPACE_MEASURED):
                unreserved -= declared_bytes
        available = min(unreserved, free - self._unallocated_bytes[demand.node, demand.folder])
        for class_name, assumed_bytes in self._assumed_bytes.get(demand.node, {}).items():
            if self._classes.get(class_name, _UNKNOWN_CLASS).folder == demand.folder:
                available -= assumed_bytes
        return available

    def with_reserve(self, demand: DiskDemand) -> DiskDemand:
        """Adds the space that an agent keeps free when it allocates the copy of a mirrored volume."""
        from orchestra.base.system.disk_space import default_reserve

        return demand._replace(
            requested_bytes=demand.requested_bytes + default_reserve(self._disk(demand)[0])
        )

    def _disk(self, demand: DiskDemand) -> tuple[int, int]:
        """Returns the size and the free space, in bytes, of the disk that a demand refers to."""
        if demand.folder == volumes.VOLUMES_FOLDER:
            return demand.allocatable, self.free_bytes.get(demand.node, UNLIMITED)
        folders = self._folders.get(demand.node)
        if folders is None or (demand.folder in folders and demand.folder not in self._nodes_with_folder):
            # The node's agent measures no folders, or the folder exists on no node. In the latter case, let
            # the pod be scheduled, so that it fails with an error that names the missing folder.
            return UNLIMITED, UNLIMITED
        # The folder of a new class has no space until its first measurement arrives.
        return folders.get(demand.folder, (0, 0))

    def driver_free_bytes(
        self, class_name: str, requested_bytes: int, node_labels: Mapping[str, str]
    ) -> int | None:
        """Returns the free space from which a class's CSI driver would provision a volume for a node.

        It is None if the volume does not fit, and UNLIMITED if the driver reports no capacity.
        """
        if self._classes.get(class_name, _UNKNOWN_CLASS).provisioner not in self._drivers_with_capacity:
            return UNLIMITED
        fitting = (
            capacity.free_bytes
            for key, by_value in self._csi_capacities.get(class_name, {}).items()
            for capacity in by_value.get(node_labels.get(key, ""), {}).values()
            if capacity.max_volume_bytes >= requested_bytes and capacity.nodes.matches(node_labels)
        )
        return max(fitting, default=None)

    def notify_when_satisfiable(self, demands: Iterable[DiskDemand]) -> None:
        """Arranges for `on_room` to be called as soon as one of these demands, which did not fit, fits."""
        for demand in demands:
            unmet = self._unmet_demands.setdefault(demand.node, {})
            key = (demand.folder, demand.reserves)
            if key not in unmet or demand.requested_bytes <= unmet[key].requested_bytes:
                unmet[key] = demand

    def _notify_if_room(self, node: str) -> None:
        demands = self._unmet_demands.get(node, {}).values()
        if any(self.available_bytes(demand) >= demand.requested_bytes for demand in demands):
            del self._unmet_demands[node]
            self._on_room()


def refused_node(old: storage.PersistentVolumeClaim | None, new: storage.PersistentVolumeClaim | None) -> str:
    """Returns the node that a provisioner refuses with this change of a claim, or "" if it refuses none.

    A provisioner does that by removing the annotation SELECTED_NODE, for example if the node's zone is full.
    """
    if old is None or new is None or new.spec.volumeName or volumes.SELECTED_NODE in new.metadata.annotations:
        return ""
    return old.metadata.annotations.get(volumes.SELECTED_NODE, "")


def _claim_id(claim: storage.PersistentVolumeClaim) -> str:
    """Returns a claim's uid, or `namespace/name` if the claim has not been created and so has no uid."""
    return claim.metadata.uid or name_of(claim)


def _add(counter: Counter[K], key: K, amount: int) -> None:
    """Adds to a count, and removes the key when the count reaches zero."""
    counter[key] += amount
    if not counter[key]:
        del counter[key]
