"""Keeps the managed fields of objects that are about to be stored: the package's face to the write path."""

from typing import Any, Final
from weakref import ref

from orchestra.base.errors import BadRequest
from orchestra.base.memo import Memo
from orchestra.objects.copying import copy_of
from orchestra.objects.ownership import applies, packing, scales
from orchestra.objects.ownership.entries import Entries, from_messages
from orchestra.objects.ownership.scopes import UNOWNED, Scope
from orchestra.objects.ownership.updates import updated
from orchestra.pb import meta

# The managers of Orchestra's own writes. Programs are configured with Kubernetes' names for them.
CONTROLLERS: Final = "kube-controller-manager"
AGENT: Final = "kubelet"

# A pack that is longer than this could be what makes its object too large for the store.
_SMALL_PACK_BYTES: Final = 2048
_OBJECT_BYTES_MAX: Final = 1528 * 1024
_RESET: Final = meta.ManagedFieldsEntry()


def pack_after(scope: Scope, new: Any, old: Any | None) -> bytes:
    """The pack of an object after a create, an update or a patch. A scope without a manager is Orchestra's.

    An object without entries gets none before its first apply. It loses them if they grow too large.
    """
    live = b"" if old is None else packing.pack_of(old.metadata)
    # Subresources and controllers cannot write entries.
    given = None if scope.subresource or not scope.manager else _given(new.metadata, live)
    entries = scope.current(packing.unpacked(live) if given is None else given)
    if old is not None and not entries:
        return b""
    if not scope.manager:
        if scope.subresource == "status" and pack_kept_by_own_status(old) is not None:
            return live
        by_agent = (
            scope.subresource == "status"
            and scope.form.api_version == "v1"
            and scope.form.kind in ("Pod", "Node")
        )
        scope = scope._replace(manager=AGENT if by_agent else CONTROLLERS)
    try:
        if old is None and not entries:
            return _fitting(new, _created(scope, new))
        if old is None or scope.subresource != "scale":
            return _fitting(new, packing.packed(updated(scope, entries, old, new)))
        of_scale = scales.to_scale(scope, entries)
        if of_scale:
            was, now = scales.owned_scale(scope, old), scales.owned_scale(scope, new)
            of_scale = updated(scales.scope_of_scale(scope), of_scale, was, now)
        return packing.packed(scales.from_scale(scope, entries, of_scale))
    except packing.TooLarge:
        return b""


def pack_kept_by_own_status(old: Any) -> bytes | None:
    """The pack of an object if Orchestra's write of its status leaves that as it is, and otherwise None.

    Most writes of a cluster are these, and they take nothing from anybody.
    """
    live = packing.pack_of(old.metadata)
    return live if _ignores_status[live] else None


def _ignore_status(pack: bytes) -> tuple[bool, int]:
    entries = packing.unpacked(pack)
    # A damaged pack has no entries, and is dropped.
    return bool(entries) and not any(owner.subresource == "status" for owner in entries), len(pack)


_ignores_status: Final = Memo(_ignore_status, 128 << 10)


def _given(metadata: meta.ObjectMeta, live: bytes) -> Entries | None:
    """The entries that a client puts in place of the stored ones; None if it leaves those as they are.

    One empty entry removes them all. Malformed ones are ignored, as they may come from an older client.
    """
    written = metadata.managedFields
    if not 0 < len(written) <= packing.ENTRIES_MAX:
        return None
    if len(written) == 1 and written[0] == _RESET:
        return {}
    if live and written == meta.ObjectMeta.FromString(packing.encoded_entries(live)).managedFields:
        return None
    try:
        return from_messages(written)
    except ValueError:
        return None


def pack_given(metadata: meta.ObjectMeta, otherwise: bytes) -> bytes:
    """The pack of the entries that a webhook has left in an object; `otherwise` if they are malformed."""
    given = _given(metadata, b"") if metadata.managedFields else {}
    try:
        return otherwise if given is None else packing.packed(given)
    except packing.TooLarge:
        return otherwise


def with_visible_reset(body: dict[str, Any]) -> dict[str, Any]:
    """An object's JSON with `managedFields: []` as `[{}]`, which means the same and survives decoding."""
    metadata = body.get("metadata")
    if isinstance(metadata, dict) and metadata.get("managedFields") == []:
        return {**body, "metadata": {**metadata, "managedFields": [{}]}}
    return body


def _created(scope: Scope, new: Any) -> bytes:
    """The pack of a new object. Objects that differ only in their identity share the work."""
    nameless = copy_of(new)
    for name in UNOWNED:
        nameless.metadata.ClearField(name)
    # The memory must not keep the schema of a definition that is gone.
    pack = _first_packs[
        scope.manager, ref(scope.form), type(new), nameless.SerializeToString(deterministic=True)
    ]
    return packing.at_time(pack, scope.seconds)


def _first_pack(key: tuple[str, Any, Any, bytes]) -> tuple[bytes, int]:
    manager, form, message, data = key
    scope = Scope(manager, form(), "", 0, lambda _: None)
    pack = packing.packed(updated(scope, {}, None, message.FromString(data)))
    return pack, len(data) + len(pack)


_first_packs: Final = Memo(_first_pack, 256 << 10)


def _fitting(obj: Any, pack: bytes) -> bytes:
    if len(pack) > _SMALL_PACK_BYTES:
        bare = copy_of(obj)
        bare.metadata.ClearField("managedFields")
        if bare.ByteSize() + len(pack) > _OBJECT_BYTES_MAX:
            raise packing.TooLarge
    return pack


def applied(scope: Scope, live: Any | None, config: dict[str, Any], *, force: bool) -> tuple[Any, bytes]:
    """The object after an apply, and its pack. Raises: Conflict, BadRequest."""
    entries = {} if live is None else scope.current(packing.unpacked(packing.pack_of(live.metadata)))
    new, entries = applies.applied(scope, entries, live, config, force=force)
    return new, _pack_of_apply(new, entries)


def applied_to_scale(
    scope: Scope, live: Any, scale: Any, config: dict[str, Any], *, force: bool
) -> tuple[Any, bytes]:
    """The Scale of `live` after an apply, and the pack that `live` gets. Raises: Conflict, BadRequest."""
    entries = packing.unpacked(packing.pack_of(live.metadata))
    scale, of_scale = applies.applied(
        scales.scope_of_scale(scope), scales.to_scale(scope, entries), scale, config, force=force
    )
    return scale, _pack_of_apply(live, scales.from_scale(scope, entries, of_scale))


def _pack_of_apply(obj: Any, entries: Entries) -> bytes:
    try:
        return _fitting(obj, packing.packed(entries))
    except packing.TooLarge:
        raise BadRequest("the object is too large to be stored with its managed fields") from None


def settle(new: Any, old: Any | None, pack: bytes) -> None:
    """Gives `new` its pack, or that of `old` if the write changes nothing but the times of entries."""
    live = b"" if old is None else packing.pack_of(old.metadata)
    if pack != live and packing.same_but_for_times(pack, live):
        packing.set_pack(new.metadata, live)
        if new == old:
            return
    packing.set_pack(new.metadata, pack)
