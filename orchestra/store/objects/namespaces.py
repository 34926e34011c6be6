"""Lets objects be created only in namespaces that exist, are not being deleted, and allow such a pod.

A create compares the namespace's mod revision with the one at which this cache last saw it active. Marking
the namespace for deletion changes the revision, so a create with a stale cache fails.
"""

from orchestra.base.errors import forbidden, not_found
from orchestra.objects.kinds import NAMESPACE, POD, Kind
from orchestra.objects.pods.isolation import CONFINED, DEVICES, NODE_FILES
from orchestra.objects.pods.security_levels import PRIVILEGED, level_of, violations
from orchestra.pb import core
from orchestra.store.mvcc.model import Compare, KeyValue, Result, Target
from orchestra.store.objects.encoding import Decoder
from orchestra.store.objects.guarded_store import GuardedStore

CACHED_NAMESPACES = 4096

# Created with the cluster; cannot be deleted.
PERMANENT = ("default", "kube-system")


class Namespaces:
    """The revisions at which namespaces were last seen active, and their pod security levels.

    Bound: CACHED_NAMESPACES.
    """

    def __init__(self, store: GuardedStore, decoder: Decoder) -> None:
        self._store = store
        self._decoder = decoder
        self._active: dict[str, tuple[int, str]] = {}

    @staticmethod
    def key(namespace: str) -> bytes:
        """The store key of a namespace."""
        return NAMESPACE.key("", namespace).encode()

    async def active(self, namespace: str, kind: Kind, name: str) -> Compare:
        """The comparison that a create in the namespace needs.

        Raises: NotFound; Forbidden when the namespace is being deleted.
        """
        if namespace not in self._active:
            self.saw(namespace, await self._store.get(self.key(namespace)), kind, name)
        return Compare(self.key(namespace), Target.MOD, Result.EQUAL, self._active[namespace][0])

    async def admitting(self, pod: core.Pod) -> Compare:
        """`active`, for a pod, which gets the annotation CONFINED if the namespace has a security level.

        Raises: Forbidden also when it violates that level.
        """
        namespace, name = pod.metadata.namespace, pod.metadata.name
        if namespace in self._active and violations(pod, self._active[namespace][1]):
            # The level may have been lowered since.
            del self._active[namespace]
        compare = await self.active(namespace, POD, name)
        _enforce(pod, self._active[namespace][1])
        return compare

    async def check_update(self, new: core.Pod, old: core.Pod) -> None:
        """Admits a pod anew if an update gives it another container, image or device. Raises: Forbidden."""
        if _additions(new) != _additions(old) and (
            kv := await self._store.get(self.key(new.metadata.namespace))
        ):
            _enforce(new, level_of(self._decoder.decode(NAMESPACE, kv).metadata.labels, "enforce"))

    def saw(self, namespace: str, kv: KeyValue | None, kind: Kind, name: str) -> None:
        """Caches the namespace as it is now.

        Raises: NotFound; Forbidden when the namespace is being deleted.
        """
        if kv is None:
            self._active.pop(namespace, None)
            raise not_found(NAMESPACE.resource, namespace)
        metadata = self._decoder.decode(NAMESPACE, kv).metadata
        if metadata.HasField("deletionTimestamp"):
            self._active.pop(namespace, None)
            raise forbidden(
                kind.resource,
                name,
                f"unable to create new content in namespace {namespace} because it is being terminated",
            )

        while len(self._active) >= CACHED_NAMESPACES and namespace not in self._active:
            self._active.pop(next(iter(self._active)))
        self._active[namespace] = kv.mod_revision, level_of(metadata.labels, "enforce")


def _additions(pod: core.Pod) -> tuple[int, list[str], dict[str, str]]:
    """What can give a running pod more privileges, or another program the ones that it has."""
    spec, annotations = pod.spec, pod.metadata.annotations
    asked = {key: value for key, value in annotations.items() if key.startswith((DEVICES, NODE_FILES))}
    return (
        len(spec.ephemeralContainers),
        [each.image for each in (*spec.initContainers, *spec.containers)],
        asked,
    )


def _enforce(pod: core.Pod, level: str) -> None:
    if wrong := violations(pod, level):
        name = pod.metadata.name
        raise forbidden(POD.resource, name, f"violates {wrong}")
    if level != PRIVILEGED:
        pod.metadata.annotations[CONFINED] = level
