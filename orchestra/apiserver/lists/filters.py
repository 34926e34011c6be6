"""Applies the namespace, label selector and field selector of a list or a watch to stored objects.

Decoding is the main cost of a selector, so it is avoided in two ways. An object whose bytes lack a string
that the selector requires cannot match. And `BulkFilter` evaluates the selector on "excerpts": the encoded
object cut down to the fields that the selector reads.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import compress
from typing import Any, Final, Generic, cast

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver.encoding import ObjectDecoder
from orchestra.base.varint import varint
from orchestra.objects.codec.excerpts import excerpter
from orchestra.objects.field_selectors import FieldSelector
from orchestra.objects.kinds import ApiObject, Kind, ObjectT_co
from orchestra.objects.selectors import Selector
from orchestra.pb import PARSE_ERRORS
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, KeyValue

# Fewer objects than this are decoded completely, without making excerpts.
EXCERPTS_MIN_OBJECTS: Final = 16
# If an object is larger than this and the selectors read only metadata, only its metadata is decoded.
_LARGE_BYTES: Final = 256 << 10
# A list is filtered in steps of at most this many keys and bytes, and may yield to the event loop between
# them. An object of more than _STEP_BYTES is a step by itself.
_STEP_KEYS: Final = 500
_STEP_BYTES: Final = 1 << 20
# BulkFilter empties its cache once it has the results for more than this many excerpts.
_RESULTS_MAX: Final = 16_384


@dataclass(frozen=True, slots=True)
class Filter(Generic[ObjectT_co]):
    """Selects objects of one kind by namespace ("" for all), labels and fields."""

    kind: Kind[ObjectT_co]
    namespace: str = ""
    labels: Selector | None = None
    fields: FieldSelector | None = None
    # A second filter for custom resources, which runs on the objects that this Filter selects. It applies the
    # part of the field selector that is about the CRD's selectableFields.
    refine: Callable[[Sequence[KeyValue]], Awaitable[Sequence[KeyValue]]] | None = None
    # Whether every object in the key range of `keys()` matches, so that none has to be decoded.
    everything: bool = field(init=False, compare=False)
    # Length-prefixed strings that the protobuf encoding of every matching object contains.
    required_strings: tuple[bytes, ...] = field(init=False, compare=False)

    def __post_init__(self) -> None:
        labels = self.labels
        fields = self.fields
        everything = (labels is None or labels.everything) and (fields is None or fields.everything)
        object.__setattr__(self, "everything", everything and self.refine is None)
        texts = (
            ()
            if everything
            else (text.encode(errors="replace") for text in dict.fromkeys(self._required_texts()) if text)
        )
        object.__setattr__(self, "required_strings", tuple(varint(len(text)) + text for text in texts))

    def _required_texts(self) -> Iterator[str]:
        if self.fields is not None:
            yield from self.fields.required_substrings(self.kind.message)
        if self.labels is not None:
            for key, value in self.labels.exact().items():
                yield from (value, key)

    def exact(self, path: str) -> str | None:
        """Returns the value that the field selector requires at a path, or None if it allows several."""
        return None if self.fields is None else self.fields.exact(path)

    @property
    def scope(self) -> str:
        """The only namespace in which objects can match, or "" if they can be in any."""
        return (self.namespace or self.exact("metadata.namespace") or "") if self.kind.namespaced else ""

    def keys(self) -> tuple[bytes, bytes]:
        """Returns the start and the end of the key range. The end is empty if the filter names one object."""
        kind = self.kind
        namespace = self.scope
        name = self.exact("metadata.name")
        if name and (namespace or not kind.namespaced):
            return kind.key(namespace, name).encode(), b""
        prefix = (f"{kind.prefix}{namespace}/" if namespace else kind.prefix).encode()
        return prefix, prefix_end(prefix)

    def unwritten_since(self, revision: int) -> Compare:
        """Returns a Compare that fails if a key in the range has a mod_revision higher than `revision`."""
        start, end = self.keys()
        return Compare(start, CompareTarget.MOD, CompareResult.LESS, revision + 1, end)

    def check(self) -> None:
        """Raises BadRequest if the field selector names a field that the kind does not have."""
        if self.fields is not None:
            self.fields.check(self.kind.message)

    def matches(self, obj: ApiObject) -> bool:
        """Returns whether both selectors match a decoded object."""
        if self.labels is not None and not self.labels.matches(obj.metadata.labels):
            return False
        return self.fields is None or self.fields.matches(obj)

    def selects(self, kv: KeyValue, decoder: ObjectDecoder) -> bool:
        """Returns whether both selectors match a stored object. It decodes the object only if necessary."""
        if self.everything:
            return True
        for string in self.required_strings:
            if string not in kv.value:
                return False
        if len(kv.value) > _LARGE_BYTES and self._reads_only_metadata:
            return self.matches(decoder.metadata_only(self.kind, kv))
        return self.matches(decoder.decode(self.kind, kv))

    @property
    def _reads_only_metadata(self) -> bool:
        # These are the protobuf fields that the selector reads, such as ("metadata", "name"), or None if it
        # uses a computed field, such as an Event's `source`.
        paths = [] if self.fields is None else self.fields.stored_fields(self.kind.message)
        return paths is not None and all(path[0] == "metadata" for path in paths)


class BulkFilter:
    """Applies a Filter to the many stored objects of one list, and decodes almost none of them.

    It first drops the objects that lack a required string, and then cuts the others down to excerpts. Most
    objects have equal excerpts, and each distinct excerpt is decoded and evaluated only once.
    """

    def __init__(self, object_filter: Filter, decoder: ObjectDecoder) -> None:
        self._filter = object_filter
        self._decoder = decoder
        self._results: dict[bytes, bool] = {}

    def selected(self, kvs: Sequence[KeyValue]) -> Sequence[KeyValue]:
        """Returns the objects that the Filter selects. Raises: UnreadableObject."""
        object_filter = self._filter
        if object_filter.labels is None and object_filter.fields is None:
            return kvs
        for string in object_filter.required_strings:
            kvs = [kv for kv in kvs if string in kv.value]
        if len(kvs) < EXCERPTS_MIN_OBJECTS or self._make_excerpt is None:
            return [kv for kv in kvs if object_filter.selects(kv, self._decoder)]
        make_excerpt = self._make_excerpt
        results = self._results
        try:
            excerpts = [make_excerpt(kv.value) for kv in kvs]
            if len(results) > _RESULTS_MAX:
                results.clear()
            for excerpt in set(excerpts).difference(results):
                results[excerpt] = object_filter.matches(object_filter.kind.message.FromString(excerpt))
        except PARSE_ERRORS:
            # Decode the whole objects instead, which raises an error that names the damaged one.
            return [kv for kv in kvs if object_filter.selects(kv, self._decoder)]
        return list(compress(kvs, map(results.__getitem__, excerpts)))

    @cached_property
    def _make_excerpt(self) -> Callable[[bytes], bytes] | None:
        """The function that cuts an encoded object down to its excerpt.

        It is None if the field selector uses a computed field, such as an Event's `source`.
        """
        object_filter = self._filter
        paths = (
            []
            if object_filter.fields is None
            else object_filter.fields.stored_fields(object_filter.kind.message)
        )
        if paths is None:
            return None
        if object_filter.labels is not None:
            paths.append(("metadata", "labels"))
        return excerpter(cast("Any", object_filter.kind.message), frozenset(paths))

    async def all_selected(self, kvs: Sequence[KeyValue], limit: int = 0) -> list[KeyValue]:
        """Like `selected`, but in steps. With a `limit`, it ends after the step that reaches the limit."""
        taken: list[KeyValue] = []
        for number, step in enumerate(_steps(kvs)):
            if number:
                await yield_if_due(for_response=True)
            taken += self.selected(step)
            if 0 < limit <= len(taken):
                break
        return taken


def _steps(kvs: Sequence[KeyValue]) -> Iterator[Sequence[KeyValue]]:
    first = 0
    while first < len(kvs):
        step = kvs[first : first + _STEP_KEYS]
        while len(step) > 1 and sum([len(kv.value) for kv in step]) > _STEP_BYTES:
            step = step[: len(step) // 2]
        yield step
        first += len(step)
