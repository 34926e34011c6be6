"""Sends each agent the PersistentVolumes and PersistentVolumeClaims that concern its node.

These are the claims of the node's pods with their volumes, and the volumes that the node *holds*, as the
original or as a copy. A claim's *key* is its namespace/name.
"""

import hmac
import os
from collections import Counter
from collections.abc import Callable, Hashable

from orchestra.base.errors import BadRequest
from orchestra.control.agents.delivery.outbox import encode_update
from orchestra.control.agents.sessions import SessionTable
from orchestra.informers import Informers
from orchestra.informers.volume_caches import VolumeCaches
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.volumes import holders, is_mirrored
from orchestra.objects.volumes.matching import claim_key, claim_keys, reservation_key
from orchestra.pb import core, storage

# Index of PersistentVolumes by the nodes that hold them.
_BY_HOLDER = "holder"


class VolumeFeed:
    """Turns changes of claims, volumes and pods into updates for agents."""

    def __init__(self, informers: Informers, sessions: SessionTable) -> None:
        self._sessions = sessions
        self._caches = VolumeCaches(informers)
        self._caches.volumes.add_index(_BY_HOLDER, holders)
        self.informers = (self._caches.claims, self._caches.volumes)
        # By node: how many of its pods use each claim.
        self._claims: dict[str, Counter[str]] = {}
        # The secrets of mirrored volumes are derived from this key. It is stored nowhere, because the nodes
        # need a secret only to begin a link. If they get theirs from different masters, they begin another.
        self._link_key = os.urandom(32)

    def subscribe(self) -> list[Callable[[], None]]:
        """Subscribes to the informers, and returns the functions that unsubscribe."""
        return [informer.subscribe(self._changed) for informer in self.informers]

    def snapshot(self, node: str) -> dict[Hashable, bytes]:
        """Returns the encoded updates for a newly connected agent, each under its `_outbox_key`."""
        found: list[ApiObject] = [*self._caches.volumes.by_index(_BY_HOLDER, node)]
        for key in self._claims.get(node, ()):
            found += self._claim_objects(key)
        return {_outbox_key(obj): encode_update(self._with_link_secret(node, obj)) for obj in found}

    def _claim_objects(self, key: str) -> list[storage.PersistentVolume | storage.PersistentVolumeClaim]:
        """Returns the volumes whose spec.claimRef names a claim, and then the claim itself."""
        claim = self._caches.claim(key)
        return [*self._caches.volumes_for(key), *([] if claim is None else [claim])]

    def _recipients(self, obj: storage.PersistentVolume | storage.PersistentVolumeClaim | None) -> set[str]:
        """Returns the nodes that need a claim or a volume."""
        if obj is None:
            return set()
        if isinstance(obj, storage.PersistentVolumeClaim):
            return {pod.spec.nodeName for pod in self._caches.pods_using(claim_key(obj))}
        key_in_claim_ref = reservation_key(obj)
        pods = self._caches.pods_using(key_in_claim_ref)
        return {pod.spec.nodeName for pod in pods}.union(holders(obj))

    def _changed(
        self,
        old: storage.PersistentVolume | storage.PersistentVolumeClaim | None,
        new: storage.PersistentVolume | storage.PersistentVolumeClaim | None,
    ) -> None:
        recipients = self._recipients(new)
        if old is not None:
            for node in sorted(self._recipients(old) - recipients):
                self._send(node, old, removed=True)
        if new is not None:
            for node in sorted(recipients):
                self._send(node, new, removed=False)

    def spec_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """Handles a pod that is new, deleted or has a changed spec.

        Its node is sent the pod's claims and volumes, or told to remove those that it no longer needs.
        """
        before = _claim_uses(old) if old is not None and old.spec.nodeName in self._claims else set()
        after = _claim_uses(new)
        for node, key in sorted(before ^ after):
            claims = self._claims.setdefault(node, Counter())
            claims[key] += 1 if (node, key) in after else -1
            if not claims[key]:
                del claims[key]
            if not claims:
                del self._claims[node]
            for obj in self._claim_objects(key):
                self._send(node, obj, removed=node not in self._recipients(obj))

    def _send(self, node: str, obj: ApiObject, *, removed: bool) -> None:
        if (session := self._sessions.get(node)) is not None:
            update = encode_update(self._with_link_secret(node, obj), removed=removed)
            session.outbox.push(_outbox_key(obj), update)

    def _with_link_secret(self, node: str, obj: ApiObject) -> ApiObject:
        """Adds the secret of a mirrored volume's current link, if the node is one of the link's two ends."""
        if not isinstance(obj, storage.PersistentVolume) or not is_mirrored(obj):
            return obj
        from orchestra.objects.volumes.drbd import LINK_SECRET, read_mirror

        try:
            mirror = read_mirror(obj)
        except BadRequest:
            # The controller of mirrored volumes reports the damage.
            return obj
        if node not in mirror.endpoints:
            return obj
        digest = hmac.digest(self._link_key, f"{obj.metadata.uid}/{mirror.link}".encode(), "sha256")
        volume = copy_of(obj)
        # DRBD accepts at most 63 characters.
        volume.metadata.annotations[LINK_SECRET] = digest[:24].hex()
        return volume


def _claim_uses(pod: core.Pod | None) -> set[tuple[str, str]]:
    """Returns a pair of the pod's node and the claim's key for each claim of a scheduled pod."""
    if pod is None or not pod.spec.volumes or not pod.spec.nodeName:
        return set()
    return {(pod.spec.nodeName, key) for key in claim_keys(pod)}


def _outbox_key(obj: ApiObject) -> Hashable:
    """Returns the key by which an outbox replaces an unsent update of the same object with a newer one."""
    # Agents identify these objects by name, not by uid.
    return kind_of(obj).number, obj.metadata.namespace, obj.metadata.name
