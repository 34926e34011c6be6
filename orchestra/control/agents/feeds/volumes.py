"""Sends each agent the persistent volumes that its node holds, and the claims and volumes of its pods."""

from collections import Counter
from collections.abc import Callable, Hashable

from orchestra.control.agents.delivery.outbox import order
from orchestra.control.agents.sessions import Sessions
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.volumes import holders
from orchestra.objects.volumes.matching import claim_key, claim_keys, reservation_key
from orchestra.pb import core, storage
from orchestra.store.informer import Informers
from orchestra.store.volume_caches import VolumeCaches

_BY_HOLDER = "holder"


class VolumeFeed:
    """Turns changes of claims, volumes and pods into orders."""

    def __init__(self, informers: Informers, sessions: Sessions) -> None:
        self._sessions = sessions
        self._caches = VolumeCaches(informers)
        self._caches.volumes.add_index(_BY_HOLDER, holders)
        self.informers = (self._caches.claims, self._caches.volumes)
        # By node: how many of its pods use each claim.
        self._claims: dict[str, Counter[str]] = {}

    def subscribe(self) -> list[Callable[[], None]]:
        """Subscribes to the informers, and returns the functions that unsubscribe."""
        return [informer.subscribe(self._changed) for informer in self.informers]

    def snapshot(self, node: str) -> dict[Hashable, bytes]:
        """The orders for a newly connected agent."""
        found: list[ApiObject] = [*self._caches.volumes.by_index(_BY_HOLDER, node)]
        for key in self._claims.get(node, ()):
            found += self._behind(key)
        return {_key(obj): order(obj) for obj in found}

    def _behind(self, key: str) -> list[storage.PersistentVolume | storage.PersistentVolumeClaim]:
        claim = self._caches.claim(key)
        return [*self._caches.volumes_for(key), *([] if claim is None else [claim])]

    def _audience(self, obj: storage.PersistentVolume | storage.PersistentVolumeClaim | None) -> set[str]:
        if obj is None:
            return set()
        if isinstance(obj, storage.PersistentVolumeClaim):
            return {pod.spec.nodeName for pod in self._caches.pods_using(claim_key(obj))}
        return {pod.spec.nodeName for pod in self._caches.pods_using(reservation_key(obj))}.union(
            holders(obj)
        )

    def _changed(
        self,
        old: storage.PersistentVolume | storage.PersistentVolumeClaim | None,
        new: storage.PersistentVolume | storage.PersistentVolumeClaim | None,
    ) -> None:
        audience = self._audience(new)
        if old is not None:
            for node in sorted(self._audience(old) - audience):
                self._send(node, old, removed=True)
        if new is not None:
            for node in sorted(audience):
                self._send(node, new, removed=False)

    def spec_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """Sends a node the claims and volumes of a pod, or removes those that it needs no more."""
        before = _uses(old) if old is not None and old.spec.nodeName in self._claims else set()
        after = _uses(new)
        for node, key in sorted(before ^ after):
            claims = self._claims.setdefault(node, Counter())
            claims[key] += 1 if (node, key) in after else -1
            if not claims[key]:
                del claims[key]
            if not claims:
                del self._claims[node]
            for obj in self._behind(key):
                self._send(node, obj, removed=node not in self._audience(obj))

    def _send(self, node: str, obj: ApiObject, *, removed: bool) -> None:
        if (session := self._sessions.get(node)) is not None:
            session.outbox.push(_key(obj), order(obj, removed=removed))


def _uses(pod: core.Pod | None) -> set[tuple[str, str]]:
    """Returns a pair of the pod's node and the claim's key for each claim of a scheduled pod."""
    if pod is None or not pod.spec.volumes or not pod.spec.nodeName:
        return set()
    return {(pod.spec.nodeName, key) for key in claim_keys(pod)}


def _key(obj: ApiObject) -> Hashable:
    """Returns the key of an object's order. It goes by name, because agents keep the objects by name."""
    return kind_of(obj).number, obj.metadata.namespace, obj.metadata.name
