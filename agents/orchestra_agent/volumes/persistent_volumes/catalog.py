"""The persistent volumes and claims that the master has sent to this node, and the pods that use them."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator

from orchestra.objects.volumes import are_bound
from orchestra.objects.volumes.versions import version_of
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import storage

OUTDATED = "the masters' store is older than this node's disk, as after restoring a backup"
_ERASED = (
    "the data was erased because its claim was deleted, and the store is from a backup before that: "
    "restore the volume from a backup, or delete the claim to start over"
)


class VolumeCatalog:
    """The node's view of volumes and claims, on which pods and the volume keeper wait for changes."""

    def __init__(self) -> None:
        # The volumes, by name.
        self.volumes: dict[str, storage.PersistentVolume] = {}
        # The claims, by namespace and name.
        self.claims: dict[tuple[str, str], storage.PersistentVolumeClaim] = {}
        # True once a master has sent its complete list. Until then the objects may be from the node's disk.
        self.is_current = False
        # Why the node cannot provide a volume, by the volume's name.
        self.failures: dict[str, str] = {}
        # The newest account that the node has heard of each volume that it holds or has held.
        self.held: dict[str, storage.PersistentVolume] = {}
        # The listed volumes that the node has erased, as a newer store had ordered.
        self.erased: set[str] = set()
        self._listed: VolumeCatalog | None = None
        self._used: dict[str, set[str]] = {}
        # The pods of each pause that is under way, and the loop's time at the end of each pod's last one.
        self._pauses: list[set[str]] = []
        self._paused_until: dict[str, float] = {}
        # The users that the master does not list any more, and that are stopping.
        self._unlisted: set[str] = set()
        self._listeners: list[Callable[[], None]] = []

    def subscribe(self, changed: Callable[[], None]) -> Callable[[], None]:
        """Calls `changed` after each change of the objects or their users.

        Returns a function that ends the subscription.
        """
        self._listeners.append(changed)
        return lambda: self._listeners.remove(changed)

    async def wait_for(self, holds: Callable[[], bool]) -> None:
        """Waits until `holds` returns True. It is asked again after each change of the catalog."""
        changed = asyncio.Event()
        unsubscribe = self.subscribe(changed.set)
        try:
            while not holds():
                await changed.wait()
                changed.clear()
        finally:
            unsubscribe()

    def fail(self, volume: str, why: str) -> None:
        """Notes a failure, for the pods that wait for the volume."""
        self.failures[volume] = why
        self._notify()

    def volume_of(self, namespace: str, name: str) -> storage.PersistentVolume | None:
        """The volume that is bound to a claim."""
        claim = self.claims.get((namespace, name))
        volume = self.volumes.get(claim.spec.volumeName) if claim is not None else None
        return volume if claim is not None and volume is not None and are_bound(claim, volume) else None

    def is_outdated(self, name: str) -> bool:
        """Whether the master lists an older version of a volume than this node knows.

        Nothing is done with such a volume until the master has caught up.
        """
        listed = self.volumes.get(name)
        held = self.held.get(name)
        if not self.is_current or listed is None or held is None or name in self.erased:
            return False
        return version_of(held) > version_of(listed)

    def why_erased(self, name: str) -> str:
        """Explains a volume that is listed although the node has erased it; "" for any other."""
        return _ERASED if name in self.erased else ""

    def used_by(self, uid: str) -> set[str]:
        """The volumes that a pod may have open."""
        return self._used.get(uid, set())

    def _notify(self) -> None:
        for changed in tuple(self._listeners):
            changed()

    def start_list(self) -> None:
        """Expects the initial list of a new session, which replaces everything once it is complete."""
        self._listed = VolumeCatalog()
        self.is_current = False

    def handle(self, orders: wire.Orders) -> None:
        """Takes the orders that are about volumes and claims."""
        target = self._listed or self
        taken = sum(target._take(order) for order in orders.orders)
        if orders.synced:
            self.volumes = target.volumes
            self.claims = target.claims
            self._listed = None
            self.is_current = True
        if orders.synced or (taken and target is self):
            self._notify()

    def _take(self, order: wire.Order) -> bool:
        # The objects are copied, because a reference to a part of a message keeps all of it in memory.
        if order.object.HasField("persistent_volume"):
            volume = storage.PersistentVolume()
            volume.CopyFrom(order.object.persistent_volume)
            self.volumes[volume.metadata.name] = volume
            if order.removed:
                del self.volumes[volume.metadata.name]
        elif order.object.HasField("persistent_volume_claim"):
            claim = storage.PersistentVolumeClaim()
            claim.CopyFrom(order.object.persistent_volume_claim)
            key = claim.metadata.namespace, claim.metadata.name
            self.claims[key] = claim
            if order.removed:
                del self.claims[key]
        else:
            return False
        return True

    def dump(self) -> bytes:
        """Encodes the volumes and claims as orders, to be saved on the node's disk."""
        objects = [wire.OrderedObject(persistent_volume=volume) for volume in self.volumes.values()]
        objects += [wire.OrderedObject(persistent_volume_claim=claim) for claim in self.claims.values()]
        orders = wire.Orders(orders=[wire.Order(object=each) for each in objects])
        return orders.SerializeToString(deterministic=True)

    def users(self, volume: str) -> set[str]:
        """Returns the uids of the pods that may have the volume open.

        No further pod becomes a user while the volume is on hold.
        """
        return {uid for uid, used in self._used.items() if volume in used}

    def unlist(self, uid: str) -> None:
        """Notes that the master does not know a pod: it was deleted by force, or the store is older."""
        if uid in self._used:
            self._unlisted.add(uid)

    def unlisted_users(self, volume: str) -> set[str]:
        """Returns those of `users` for whose end no master waits."""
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

    @contextlib.contextmanager
    def pausing(self, pods: set[str]) -> Iterator[None]:
        """Notes that a copy pauses these pods during a `with` block."""
        self._pauses.append(pods)
        try:
            yield
        finally:
            self._pauses.remove(pods)
            ends = self._paused_until | dict.fromkeys(pods, asyncio.get_running_loop().time())
            self._paused_until = {uid: end for uid, end in ends.items() if uid in self._used}

    def was_paused(self, uid: str, since: float) -> bool:
        """Whether a copy has paused a pod at any moment since a time of the loop."""
        return any(uid in pods for pods in self._pauses) or self._paused_until.get(uid, since - 1) >= since
