"""The account of disk space on which the scheduler places claims that have no volume yet.

It keeps sums for each disk, so that a question about a node costs no pass over volumes. Free space is what
agents have measured. It stays in memory, because it drifts all the time.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple

from orchestra.objects import volumes
from orchestra.objects.kinds import ApiObject, name_of
from orchestra.objects.selectors import Selector, selector_from
from orchestra.pb import storage

# Stands for an amount that nobody has measured or declared.
UNLIMITED: Final = 1 << 80


class Demand(NamedTuple):
    """The bytes that the claims of one pod want on one disk of one node."""

    node: str
    folder: str
    # Whether the sizes of all volumes on the disk count, and not only those of classes that reserve.
    reserves: bool
    # The node's allocatable ephemeral-storage, which is the size of the disk of VOLUMES_FOLDER.
    allocatable: int
    wanted: int


class _Class(NamedTuple):
    """What the account needs of a StorageClass."""

    provisioner: str
    rule: str
    folder: str | None


_UNKNOWN: Final = _Class("", volumes.SPACE_UNCHECKED, None)


class _Offer(NamedTuple):
    """A CSIStorageCapacity: the nodes that it is for, and the largest volume that they can get."""

    nodes: Selector
    limit: int


class Space:
    """Knows how much room each disk has. Give it every change of volumes, claims, classes and CSI objects.

    `on_room` is called when a demand that `wait_for` was told of can be met, or the rules have changed.
    """

    def __init__(self, objects: Iterable[ApiObject] = (), on_room: Callable[[], None] = lambda: None) -> None:
        self._on_room = on_room
        self._classes: dict[str, _Class] = {}
        # The sizes of the volumes in each folder of each node, by class.
        self._held: dict[tuple[str, str], Counter[str]] = {}
        # The uids of the claims that a volume names.
        self._served: Counter[str] = Counter()
        # The node, class and size of each claim that has a node and no volume, by uid; and their sums.
        self._given: dict[str, tuple[str, str, int]] = {}
        self._given_to: dict[str, Counter[str]] = {}
        # The free bytes in each node's data directory.
        self.free: dict[str, int] = {}
        # For each node whose agent measures the folders of classes: their sizes and free bytes. A folder that
        # is missing has the size 0.
        self._folders: dict[str, Mapping[str, tuple[int, int]]] = {}
        self._nodes_with: Counter[str] = Counter()
        # The smallest refused demand on each disk of each node.
        self._refused: dict[str, dict[tuple[str, bool], Demand]] = {}
        self._tracking_drivers: set[str] = set()
        # CSIStorageCapacities by class, by a label that their nodes need ("" if none), its value, and uid.
        self._offers: dict[str, dict[str, dict[str, dict[str, _Offer]]]] = {}
        for obj in objects:
            self.changed(None, obj)

    def changed(self, old: Any | None, new: Any | None) -> None:
        """Takes a change of an object, as an informer's handler."""
        obj = old if new is None else new
        if isinstance(obj, storage.PersistentVolume):
            self._volume_changed(old, new)
        elif isinstance(obj, storage.PersistentVolumeClaim):
            self._claim_changed(old, new)
        elif isinstance(obj, storage.StorageClass):
            rules = volumes.space_rule(obj), volumes.checked_folder(obj)
            self._classes[obj.metadata.name] = _Class(obj.provisioner, *rules)
            if new is None:
                del self._classes[obj.metadata.name]
        elif isinstance(obj, storage.CSIDriver):
            self._tracking_drivers.discard(obj.metadata.name)
            if new is not None and obj.spec.storageCapacity:
                self._tracking_drivers.add(obj.metadata.name)
            self._on_room()
        elif isinstance(obj, storage.CSIStorageCapacity):
            self._offer_changed(obj, exists=new is not None)

    def _volume_changed(
        self, old: storage.PersistentVolume | None, new: storage.PersistentVolume | None
    ) -> None:
        for volume, sign in ((new, 1), (old, -1)):
            if volume is not None:
                _add(self._served, volume.spec.claimRef.uid, sign)
                folder = volumes.home_of(volume).rpartition("/")[0]
                size = volume.spec.capacity
                for node in volumes.holders(volume):
                    held = self._held.setdefault((node, folder), Counter())
                    _add(held, volumes.class_of(volume), sign * volumes.storage_bytes(size))
                    if not held:
                        del self._held[node, folder]
        if new is not None:
            self.take_back(new.spec.claimRef.uid)
        for node in volumes.holders(old) if old is not None else ():
            self._look_for_room(node)

    def _claim_changed(
        self, old: storage.PersistentVolumeClaim | None, new: storage.PersistentVolumeClaim | None
    ) -> None:
        if new is not None and (node := new.metadata.annotations.get(volumes.SELECTED_NODE)):
            # A claim that is bound counts on until its volume has been seen.
            if not new.spec.volumeName:
                self.give(new, node)
        elif old is not None and (new is None or volumes.SELECTED_NODE in old.metadata.annotations):
            self.take_back(_identity(old))

    def _offer_changed(self, obj: storage.CSIStorageCapacity, *, exists: bool) -> None:
        if not obj.HasField("nodeTopology"):
            return
        key, value = min(obj.nodeTopology.matchLabels.items(), default=("", ""))
        by_value = self._offers.setdefault(obj.storageClassName, {}).setdefault(key, {})
        offers = by_value.setdefault(value, {})
        before = offers.pop(obj.metadata.uid, None)
        if exists:
            amount = obj.maximumVolumeSize if obj.HasField("maximumVolumeSize") else obj.capacity
            limit = volumes.storage_bytes({"storage": amount})
            offers[obj.metadata.uid] = _Offer(selector_from(obj.nodeTopology), limit)
            if before is None or limit > before.limit:
                self._on_room()
        elif not offers:
            del by_value[value]

    def give(self, claim: storage.PersistentVolumeClaim, node: str) -> None:
        """Counts a claim in full against a node until its volume exists. Safe to repeat."""
        uid = _identity(claim)
        name = volumes.class_of(claim)
        entry = node, name, volumes.storage_bytes(claim.spec.resources.requests)
        if uid not in self._served and self._given.get(uid) != entry:
            self.take_back(uid)
            self._given[uid] = entry
            _add(self._given_to.setdefault(node, Counter()), name, entry[2])

    def take_back(self, uid: str) -> None:
        """Stops counting a claim against the node that it was given to."""
        if uid in self._given:
            node, name, size = self._given.pop(uid)
            _add(self._given_to[node], name, -size)
            self._look_for_room(node)

    def given_node(self, claim: storage.PersistentVolumeClaim) -> str:
        """Returns the node against which a claim counts, or ""."""
        return self._given.get(_identity(claim), ("",))[0]

    def measured(self, node: str, free: int) -> None:
        """Takes the free bytes of the disk with a node's data directory."""
        self.free[node] = free
        self._look_for_room(node)

    def measured_folders(self, node: str, folders: Mapping[str, tuple[int, int]]) -> None:
        """Takes the size and the free bytes of each folder of a class on a node; 0 and 0 if it is missing."""
        self._count_folders(node, -1)
        self._folders[node] = folders
        self._count_folders(node, 1)
        self._look_for_room(node)

    def folders(self, node: str) -> Mapping[str, tuple[int, int]] | None:
        """Returns what `measured_folders` was told; None for a node whose agent does not measure them."""
        return self._folders.get(node)

    def forget(self, node: str) -> None:
        """Drops the measurements of a node that was deleted."""
        self._count_folders(node, -1)
        for by_node in (self.free, self._folders, self._refused):
            by_node.pop(node, None)
        if not self._given_to.get(node):
            self._given_to.pop(node, None)

    def _count_folders(self, node: str, sign: int) -> None:
        for folder, (size, _) in self._folders.get(node, {}).items():
            if size:
                _add(self._nodes_with, folder, sign)

    def room(self, demand: Demand) -> int:
        """Returns the bytes that new volumes may have on the disk of a demand."""
        size, free = self._disk(demand)
        for name, held in self._held.get((demand.node, demand.folder), {}).items():
            rule = self._classes.get(name, _UNKNOWN).rule
            if rule == volumes.SPACE_RESERVED or (demand.reserves and rule == volumes.SPACE_MEASURED):
                size -= held
        room = min(size, free)
        for name, given in self._given_to.get(demand.node, {}).items():
            if self._classes.get(name, _UNKNOWN).folder == demand.folder:
                room -= given
        return room

    def _disk(self, demand: Demand) -> tuple[int, int]:
        if demand.folder == volumes.VOLUMES_FOLDER:
            return demand.allocatable, self.free.get(demand.node, UNLIMITED)
        folders = self._folders.get(demand.node)
        if folders is None or (demand.folder in folders and demand.folder not in self._nodes_with):
            # If no node has the folder, any may be chosen: its agent then tells the pod what is missing.
            return UNLIMITED, UNLIMITED
        # The first measurement of a new class's folder is on its way.
        return folders.get(demand.folder, (0, 0))

    def driver_has_room(self, name: str, wanted: int, labels: Mapping[str, str]) -> bool:
        """Whether a class's CSI driver has room for a node's volume. Source: Kubernetes' VolumeBinding."""
        if self._classes.get(name, _UNKNOWN).provisioner not in self._tracking_drivers:
            return True
        return any(
            offer.limit >= wanted and offer.nodes.matches(labels)
            for key, by_value in self._offers.get(name, {}).items()
            for offer in by_value.get(labels.get(key, ""), {}).values()
        )

    def wait_for(self, demands: Iterable[Demand]) -> None:
        """Has `on_room` called once, when the first of these refused demands can be met."""
        for demand in demands:
            refused = self._refused.setdefault(demand.node, {})
            disk = (demand.folder, demand.reserves)
            if disk not in refused or demand.wanted <= refused[disk].wanted:
                refused[disk] = demand

    def _look_for_room(self, node: str) -> None:
        if any(self.room(each) >= each.wanted for each in self._refused.get(node, {}).values()):
            del self._refused[node]
            self._on_room()


def _identity(claim: storage.PersistentVolumeClaim) -> str:
    """Returns a claim's uid, or the name of one that is only a manifest so far."""
    return claim.metadata.uid or name_of(claim)


def _add(counter: Counter[str], key: str, amount: int) -> None:
    counter[key] += amount
    if not counter[key]:
        del counter[key]
