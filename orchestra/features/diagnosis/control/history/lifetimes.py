"""Hides from history queries the records of deleted namespaces, and the field values of deleted objects.

The history identifies objects by name, and a name can pass to another tenant. So each entry and each series
is compared with the creation of the namespace or the object that has the name now. Purging the history at
each deletion would not do: every master keeps a copy, and could miss the deletion. An entry may also be
recorded only after the deletion.
"""

from typing import NamedTuple

from orchestra.apiserver import ObjectStore
from orchestra.features.diagnosis.control.history.series import UsageSeries
from orchestra.objects.kinds import NAMESPACE
from orchestra.pb import insight_v1_pb2 as pb


class _Creation(NamedTuple):
    revision: int
    # In seconds since the Unix epoch.
    time: int


class Lifetimes:
    """Hides the history of deleted namespaces and objects from one query. It reads each namespace once."""

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects
        self._namespaces: dict[str, _Creation | None] = {}

    async def _creation(self, namespace: str) -> _Creation | None:
        if namespace not in self._namespaces:
            creation = None
            # Decoded objects have no create_revision, so read the raw entry.
            kv = await self._objects.guarded_store.get(
                NAMESPACE.key("", namespace).encode(), serializable=True
            )
            if kv is not None:
                metadata = self._objects.decoder.decode(NAMESPACE, kv).metadata
                creation = _Creation(kv.create_revision, metadata.creationTimestamp.seconds)
            self._namespaces[namespace] = creation
        return self._namespaces[namespace]

    async def is_current(self, entry: pb.Mark) -> bool:
        """Whether an entry is from its subject's current namespace, not from a deleted one of the same name.

        It is always true for an entry without a namespace.
        """
        if not entry.subject.namespace:
            return True
        creation = await self._creation(entry.subject.namespace)
        if creation is None:
            return False
        if entry.revision:
            return entry.revision >= creation.revision
        # A log of 0.5.0 has no revisions, so compare times. creationTimestamp is rounded down to a second, so
        # an entry from that same second could still be from the deleted namespace.
        return entry.time >= creation.time + 1

    async def samples(self, series: UsageSeries | None, namespace: str, since: float, until: float) -> bytes:
        """Returns the packed samples of a time span, without those of an earlier namespace of this name."""
        if series is None:
            return b""
        if namespace:
            creation = await self._creation(namespace)
            if creation is None:
                return b""
            # A downsampled sample that began before the namespace was created is excluded too.
            since = max(since, series.first_after(creation.time))
        return series.between(since, until)

    async def drop_deleted_values(self, entry: pb.Mark) -> None:
        """Cuts an entry's `fields` from `path: old → new` to `path`, if its object has been deleted since."""
        subject = entry.subject
        if not entry.fields:
            return
        # This is None if the cluster does not have the subject's kind, for example after its CRD was deleted.
        kind = self._objects.kinds.in_group(subject.group, subject.kind)
        if kind is not None:
            key = kind.key(subject.namespace, subject.name).encode()
            kv = await self._objects.guarded_store.get(key, serializable=True)
            if kv is not None and (not entry.revision or kv.create_revision <= entry.revision):
                return
        entry.fields[:] = [line.partition(": ")[0] for line in entry.fields]
