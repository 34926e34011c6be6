"""An index of an informer's cache."""

from collections.abc import Callable, Iterable

from orchestra.base.log import get_logger
from orchestra.objects.kinds import ApiObject, name_of

log = get_logger("store.informer")

IndexBy = Callable[[ApiObject], Iterable[str]]
Key = tuple[str, str]


class Index:
    """Objects by the values that `by` returns for each; an object for which it raises is left out."""

    __slots__ = ("_held", "by", "errors", "name", "objects", "sparse")

    def __init__(self, name: str, by: IndexBy, sparse: bool) -> None:
        self.sparse = sparse
        self.name = name
        self.by = by
        self.errors = 0
        self.objects: dict[str, dict[Key, ApiObject]] = {}
        # The values of each object that has any, so that `by` runs once for each state of an object.
        self._held: dict[Key, tuple[str, ...]] = {}

    def _values(self, obj: ApiObject | None) -> tuple[str, ...]:
        if obj is None:
            return ()
        try:
            return tuple(self.by(obj))
        except Exception as error:  # noqa: BLE001 - an index's defect must not stop the cache
            self.errors += 1
            log.error("an index function has failed", error, index=self.name, object=name_of(obj))
            return ()

    def change(self, key: Key, new: ApiObject | None, has_same_spec: bool = False) -> None:
        """Files the new state of an object, which is None for a deleted one."""
        before = self._held.get(key, ())
        if has_same_spec and self.sparse and not before:
            return
        after = self._values(new)
        if before != after:
            if after:
                self._held[key] = after
            else:
                del self._held[key]
            for value in set(before).difference(after):
                held = self.objects.get(value, {})
                held.pop(key, None)
                if not held:
                    self.objects.pop(value, None)
        for value in after:
            self.objects.setdefault(value, {})[key] = new
