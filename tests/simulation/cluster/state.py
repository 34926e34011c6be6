"""The content of the store, followed revision by revision."""

from collections.abc import Iterable
from typing import Any

from orchestra.objects.kinds import BY_PLURAL, KINDS, Kind, added_kind
from orchestra.objects.temporary_replicas import STANDS_IN_FOR, is_silent_original
from orchestra.pb import core, meta
from orchestra.store.mvcc.model import Event, EventType

Key = tuple[str, str]

GROUP = "example.com"
# The custom kinds of the simulation, by their plurals. The last two compete for one name.
CUSTOM = {
    plural: added_kind(GROUP, kind, plural)
    for plural, kind in (("widgets", "Widget"), ("gadgets", "Gadget"), ("rivals", "Gadget"))
}


class Violation(AssertionError):
    """An invariant does not hold."""


class State:
    """All objects, by kind and key."""

    def __init__(self) -> None:
        self.revision = 0
        self._objects: dict[Kind, dict[Key, Any]] = {kind: {} for kind in (*KINDS, *CUSTOM.values())}
        self._uids: dict[str, Any] = {}

    def of(self, kind: Kind) -> list[Any]:
        """All objects of a kind."""
        return list(self._objects[kind].values())

    def get(self, kind: Kind, namespace: str, name: str) -> Any | None:
        return self._objects[kind].get((namespace, name))

    def by_uid(self, uid: str) -> Any | None:
        return self._uids.get(uid)

    def owned(self, kind: Kind, uid: str) -> list[Any]:
        """The objects that a uid controls."""
        return [o for o in self._objects[kind].values() if controller_uid(o) == uid]

    def apply(self, event: Event) -> tuple[Kind, Any | None, Any | None] | None:
        """Applies a change. Returns the kind and the object before and after, or None if the key is not of an
        object.
        """
        words = event.kv.key.decode().split("/")
        kinds = CUSTOM if words[2:3] == [GROUP] and words.pop(2) else BY_PLURAL
        kind = kinds.get(words[2]) if len(words) > 3 and words[1] == "registry" else None
        if kind is None:
            return None
        key = (words[3], words[4]) if kind.namespaced else ("", words[3])
        held = self._objects[kind]
        old = held.get(key)
        if event.type == EventType.DELETE:
            held.pop(key, None)
            if old is not None:
                self._uids.pop(old.metadata.uid, None)
            return kind, old, None
        new: Any = kind.message.FromString(event.kv.value)
        if old is not None and old.metadata.uid != new.metadata.uid:
            self._uids.pop(old.metadata.uid, None)
        held[key] = new
        self._uids[new.metadata.uid] = new
        return kind, old, new


def controller_uid(obj: Any) -> str:
    """The uid of an object's controller, "" without one."""
    return next((o.uid for o in obj.metadata.ownerReferences if o.controller), "")


def is_deleting(obj: Any) -> bool:
    return bool(obj.metadata.HasField("deletionTimestamp"))


def is_evicted(old: core.Pod, new: core.Pod) -> bool:
    """Whether this change of a pod is an eviction by a user."""
    marked = any(condition.reason == "EvictionByEvictionAPI" for condition in new.status.conditions)
    return marked and is_deleting(new) and not is_deleting(old)


def is_finished(pod: core.Pod) -> bool:
    return pod.status.phase in ("Succeeded", "Failed")


def is_active(pod: core.Pod) -> bool:
    return not is_deleting(pod) and not is_finished(pod)


def ready_since_ns(pod: core.Pod) -> int | None:
    """Wall time since when the pod is ready, None if it is not."""
    for condition in pod.status.conditions:
        if condition.type == "Ready" and condition.status == "True":
            return time_ns(condition.lastTransitionTime)
    return None


def counted_replicas(pods: list[core.Pod]) -> list[core.Pod]:
    """The active pods, except for silent originals and those that still have their temporary replica."""
    active = list(filter(is_active, pods))
    covered = {pod.metadata.annotations.get(STANDS_IN_FOR) for pod in active}
    return [pod for pod in active if not is_silent_original(pod) and pod.metadata.name not in covered]


def is_ready(pod: core.Pod) -> bool:
    return ready_since_ns(pod) is not None


def time_ns(time: meta.Time) -> int:
    return int(time.seconds) * 1_000_000_000 + int(time.nanos)


def title(obj: Any) -> str:
    """A name for messages."""
    where = f"{obj.metadata.namespace}/" if obj.metadata.namespace else ""
    return f"{type(obj).__name__} {where}{obj.metadata.name}"


def names(objects: Iterable[Any]) -> str:
    return ", ".join(sorted(o.metadata.name for o in objects)) or "none"
