"""The parts of list, watch and delete requests that the REST and gRPC APIs share.

This module parses selectors and resource versions, and limits the size of pages and the number of watches on
one master. It also prevents two leaks: reading the old objects of a deleted namespace through a new one with
the same name, and reading a Secret in the response to its deletion.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, TypeAlias, cast

from orchestra.aio.time_slicing import yield_if_due
from orchestra.api.requests.paging import ITEM_OVERHEAD_BYTES
from orchestra.apiserver import ObjectStore, ObjectWatch
from orchestra.apiserver.lists.continue_tokens import revision_in
from orchestra.apiserver.lists.lister import EncodedPage
from orchestra.base.errors import BadRequest, Expired, TooManyRequests
from orchestra.objects.field_selectors import FieldSelector, parse_field_selector
from orchestra.objects.kinds import LEASE, NAMESPACE, SECRET, Kind, ObjectT
from orchestra.objects.nodes import LEASE_NAMESPACE
from orchestra.objects.selectors import Selector, parse_label_selector
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes
from orchestra.store.kv.contract import Store
from orchestra.store.mvcc.model import Range

if TYPE_CHECKING:
    from orchestra.apiserver.node_leases.reader import LeaseReader
    from orchestra.apiserver.node_leases.watch import LeaseWatch

# A watch that a client has opened.
ClientWatch: TypeAlias = "ObjectWatch | LeaseWatch"

LIST_ITEMS_DEFAULT: Final = 500
LIST_ITEMS_MAX: Final = 5000
WATCHES_MAX: Final = 8192
# A watch of a custom kind ends this long after its CustomResourceDefinition changes or is deleted. The delay
# lets it deliver the last deletions.
_DRAIN_SECONDS: Final = 1.0


def parse_selectors(kind: Kind, labels: str, fields: str) -> tuple[Selector | None, FieldSelector | None]:
    """Parses the selectors of a request. Raises: BadRequest.

    For a custom kind, the names in the field selector are not checked here, but later by the ObjectStore.
    """
    label_selector = parse_label_selector(labels) if labels else None
    if not fields:
        return label_selector, None
    # The field names are checked against the protobuf class of a built-in kind.
    message = cast(Any, kind.message if kind.is_built_in else None)
    return label_selector, parse_field_selector(fields, message)


def _has_node_leases(kind: Kind, namespace: str, fields: FieldSelector | None) -> bool:
    """Whether a request may include the nodes' Leases, which are not stored."""
    if kind is not LEASE:
        return False
    selected = fields.exact("metadata.namespace") if fields is not None else None
    return (namespace or selected or LEASE_NAMESPACE) == LEASE_NAMESPACE


def reader_for(objects: ObjectStore, kind: Kind, namespace: str) -> "ObjectStore | LeaseReader":
    """Returns the object with which to get and list a kind for a client."""
    if not _has_node_leases(kind, namespace, None):
        return objects
    from orchestra.apiserver.node_leases.reader import LeaseReader

    return LeaseReader(objects)


def parse_resource_version(resource_version: str) -> int:
    """Returns the store revision for a resource version, or 0 for an empty one. Raises: BadRequest."""
    text = resource_version
    if text and not (text.isascii() and text.isdigit() and len(text) < 20):
        raise BadRequest(f'resource version "{text[:32]}" is not valid: use one that the server gave')
    return int(text or 0)


async def first_readable_revision(store: Store, attributes: Attributes, revision: int) -> int:
    """Returns 0 if the caller may read the request's namespace as it was at the store's `revision`.

    Otherwise it returns the revision at which the namespace was created. Earlier revisions can hold the
    objects of a deleted namespace with the same name, so reading them needs a cluster-wide permission.
    """
    caller = CALLER.get()
    if revision <= 0 or not attributes.namespace or caller.user.is_superuser:
        return 0
    key = NAMESPACE.key(namespace="", name=attributes.namespace).encode()
    namespaces = (await store.range(Range(key, keys_only=True, serializable=True))).kvs
    if (
        not namespaces
        or revision >= namespaces[0].create_revision
        or await caller.may(attributes._replace(namespace=""))
    ):
        return 0
    return namespaces[0].create_revision


async def check_revision_readable(
    objects: ObjectStore, verb: str, kind: Kind, namespace: str, revision: int
) -> None:
    """Raises Expired if `revision` predates the namespace, unless the caller has cluster-wide permission."""
    attributes = Attributes(verb, kind.group, kind.plural, namespace if kind.namespaced else "")
    if created := await first_readable_revision(objects.store, attributes, revision):
        raise Expired(
            f'too old resource version: the namespace "{namespace}" was created at {created}: list again'
        )


async def check_continue_token(objects: ObjectStore, kind: Kind, namespace: str, token: str) -> None:
    """Calls `check_revision_readable` for the revision in a continue token, which a caller can forge."""
    if token and namespace and kind.namespaced:
        await check_revision_readable(objects, "list", kind, namespace, revision_in(token))


async def list_bounded_page(
    objects: ObjectStore,
    kind: Kind,
    namespace: str,
    limit: int,
    bytes_max: int,
    convert: Callable[[Sequence[bytes]], Awaitable[Sequence[bytes]]] | None = None,
    **selection: Any,
) -> EncodedPage:
    """Lists one page that fits into a response of `bytes_max`. A `limit` of 0 asks for the default size.

    `convert` turns serialized objects from the store into the items of the response, which may be larger.
    `selection` is passed to `ObjectStore.list_encoded`. Raises: BadRequest, and the errors of that method.
    """
    if limit < 0:
        raise BadRequest(f"limit must not be negative: {limit}")
    limit = min(limit or LIST_ITEMS_DEFAULT, LIST_ITEMS_MAX)
    await check_continue_token(objects, kind, namespace, selection.get("continue_", ""))
    while True:
        page = await reader_for(objects, kind, namespace).list_encoded(
            kind, namespace, limit=limit, **selection
        )
        fitting = await _items_that_fit(page.items, bytes_max)
        if convert is not None and len(fitting) == len(page.items):
            fitting = await _items_that_fit(await convert(fitting), bytes_max)
        if len(fitting) == len(page.items):
            return replace(page, items=fitting)
        # Not all objects fit, which is rare. List again with a lower limit, to get the continue token that
        # matches the last object sent.
        limit = len(fitting)


async def _items_that_fit(items: Sequence[bytes], bytes_max: int) -> list[bytes]:
    """Returns the first items, as many as fit into one response, and at least one."""
    fitting: list[bytes] = []
    size = 0
    for item in items:
        # The overhead is the tags and lengths that protobuf adds to each item.
        size += len(item) + ITEM_OVERHEAD_BYTES
        if size > bytes_max and fitting:
            break
        fitting.append(item)
        if not len(fitting) % 64:
            await yield_if_due(for_response=True)
    return fitting


async def redact_unless_readable(kind: Kind[ObjectT], obj: ObjectT) -> ObjectT:
    """Returns the object if the caller may read it, and otherwise only its name, namespace and UID."""
    metadata = obj.metadata
    if await CALLER.get().may(Attributes("get", kind.group, kind.plural, metadata.namespace, metadata.name)):
        return obj
    hidden = kind.new()
    for field in ("name", "namespace", "uid"):
        setattr(hidden.metadata, field, getattr(metadata, field))
    return hidden


async def redact_deleted_secret(kind: Kind[ObjectT], obj: ObjectT) -> ObjectT:
    """Returns the object for the response to its deletion: unchanged, unless it is a Secret.

    The permission to delete must not reveal a Secret's data, so a Secret goes to `redact_unless_readable`.
    """
    return await redact_unless_readable(kind, obj) if kind is SECRET else obj


class Watches:
    """Opens the watches of a master's callers, and limits their total number across its APIs."""

    def __init__(self, objects: ObjectStore, watches_max: int = WATCHES_MAX) -> None:
        self._objects = objects
        self._watches_max = watches_max
        self.count = 0

    async def check_start(self, kind: Kind, namespace: str, revision: int) -> None:
        """Raises Expired if the caller may not see the changes after `revision`.

        With 0, the watch starts at the newest revision, which needs no check.
        """
        if revision:
            await check_revision_readable(self._objects, "watch", kind, namespace, revision + 1)

    @contextmanager
    def open(self, kind: Kind, namespace: str, **selection: Any) -> Iterator[ClientWatch]:
        """Opens a watch with `ObjectStore.watch`, and closes it afterwards.

        Raises: TooManyRequests, BadRequest.
        """
        # An eighth of the maximum is reserved for superusers.
        limit = self._watches_max if CALLER.get().user.is_superuser else self._watches_max * 7 // 8
        if self.count >= limit:
            raise TooManyRequests(
                f"this master already serves {limit} watches: close some, or ask another master",
                retry_after_ms=1000,
            )
        stored = self._objects.watch(kind, namespace, **selection)
        watch: ClientWatch = stored
        if _has_node_leases(kind, namespace, selection.get("fields")):
            from orchestra.apiserver.node_leases.watch import LeaseWatch

            watch = LeaseWatch(
                self._objects, stored, namespace, selection.get("labels"), selection.get("fields")
            )
        kinds = self._objects.kinds
        definition_at_start = kinds.definition(kind)

        def end_if_changed(changed: Kind) -> None:
            if changed is kind and kinds.definition(kind) is not definition_at_start:
                asyncio.get_running_loop().call_later(_DRAIN_SECONDS, watch.close)

        unfollow = None if kind.is_built_in else kinds.follow(end_if_changed)
        self.count += 1
        try:
            yield watch
        finally:
            if unfollow is not None:
                unfollow()
            watch.close()
            self.count -= 1
