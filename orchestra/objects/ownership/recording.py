"""Computes the managed fields of an object that is about to be stored.

An *internal write* is a write by Orchestra's own controllers or agents. Its scope has no manager. `live` is
the currently stored object, or its pack.
"""

from typing import Any, Final
from weakref import ref

from orchestra.base.errors import BadRequest
from orchestra.base.memo import Memo
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.ownership import applies, packing, scales
from orchestra.objects.ownership.entries import Entries, from_messages
from orchestra.objects.ownership.scopes import UNOWNED, WriteScope
from orchestra.objects.ownership.updates import entries_after_update
from orchestra.pb import meta

# The field managers of internal writes. They have Kubernetes' names, because users' tools are configured with
# those, for example to ignore differences.
CONTROLLERS: Final = "kube-controller-manager"
AGENT: Final = "kubelet"

# Only a pack that is longer than this is checked for making its object too large for the store.
_SMALL_PACK_BYTES: Final = 2048
# The limit for an object with its pack: 8 KiB less than the store's limit of 1.5 MiB.
_OBJECT_BYTES_MAX: Final = 1528 * 1024
# A client clears an object's managed fields by sending this empty entry as the only one.
_RESET: Final = meta.ManagedFieldsEntry()


def pack_after_write(scope: WriteScope, new: ApiObject, old: ApiObject | None) -> bytes:
    """Returns the pack that an object has after a create (`old` is None), an update or a patch.

    As in Kubernetes, an existing object without entries gets none from an update or a patch, but only from a
    server-side apply. An object loses all entries if they grow too large.
    """
    live = b"" if old is None else packing.pack_of(old.metadata)
    # Writes to subresources and internal writes cannot set metadata.managedFields themselves.
    sent = None if scope.subresource or not scope.manager else _entries_from_client(new.metadata, live)
    entries = scope.adapt_to_schema(packing.unpacked(live) if sent is None else sent)
    if old is not None and not entries:
        return b""
    if not scope.manager:
        if (
            scope.subresource == "status"
            and old is not None
            and pack_kept_by_internal_status_write(old) is not None
        ):
            return live
        by_agent = (
            scope.subresource == "status"
            and scope.version.api_version == "v1"
            and scope.version.kind in ("Pod", "Node")
        )
        scope = scope._replace(manager=AGENT if by_agent else CONTROLLERS)
    try:
        if old is None and not entries:
            return _check_size(new, _pack_of_create(scope, new))
        if old is None or scope.subresource != "scale":
            return _check_size(new, packing.packed(entries_after_update(scope, entries, old, new)))
        # A write of the scale subresource is recorded as an update of a Scale object.
        scale_entries = scales.to_scale(scope, entries)
        if scale_entries:
            old_scale = scales.replicas_as_scale(scope, old)
            new_scale = scales.replicas_as_scale(scope, new)
            scale_entries = entries_after_update(
                scales.scope_of_scale(scope), scale_entries, old_scale, new_scale
            )
        return packing.packed(scales.from_scale(scope, entries, scale_entries))
    except packing.PackTooLarge:
        return b""


def pack_kept_by_internal_status_write(old: ApiObject) -> bytes | None:
    """Returns the object's pack if an internal write of its status leaves the pack unchanged, or else None.

    Most writes in a cluster are internal status writes, so to save time they get no entry. But if the object
    has an entry for the status subresource, they are recorded, since they may take fields from its owner.
    """
    live = packing.pack_of(old.metadata)
    return live if _has_no_status_owner[live] else None


def _check_no_status_owner(pack: bytes) -> tuple[bool, int]:
    """Returns whether a pack has entries but none for the status subresource, and the pack's length."""
    entries = packing.unpacked(pack)
    # `entries` is also empty for a corrupt pack. The result is then false, so that such a pack is not kept.
    return bool(entries) and not any(owner.subresource == "status" for owner in entries), len(pack)


_has_no_status_owner: Final = Memo(_check_no_status_owner, bytes_max=128 << 10)


def _entries_from_client(metadata: meta.ObjectMeta, live: bytes) -> Entries | None:
    """Returns the entries that a client has sent to replace the stored pack `live`, or None to keep that.

    A single empty entry removes all entries. Malformed entries are ignored: an older client may have sent
    them.
    """
    written = metadata.managedFields
    if not 0 < len(written) <= packing.ENTRIES_MAX:
        return None
    if len(written) == 1 and written[0] == _RESET:
        return {}
    # The client may just have sent back the entries that it has read.
    if live and written == meta.ObjectMeta.FromString(packing.encoded_entries(live)).managedFields:
        return None
    try:
        return from_messages(written)
    except ValueError:
        return None


def pack_from_webhook(metadata: meta.ObjectMeta, otherwise: bytes) -> bytes:
    """Returns the pack of the entries in a mutating webhook's result, or `otherwise` if they are invalid."""
    sent = _entries_from_client(metadata, live=b"") if metadata.managedFields else {}
    try:
        return otherwise if sent is None else packing.packed(sent)
    except packing.PackTooLarge:
        return otherwise


def with_explicit_reset(body: dict[str, Any]) -> dict[str, Any]:
    """Replaces `managedFields: []` in an object's JSON by `[{}]`.

    Both ask to clear the managed fields, but protobuf cannot distinguish an empty list from a missing one.
    """
    metadata = body.get("metadata")
    if isinstance(metadata, dict) and metadata.get("managedFields") == []:
        return {**body, "metadata": {**metadata, "managedFields": [{}]}}
    return body


def _pack_of_create(scope: WriteScope, new: ApiObject) -> bytes:
    """Returns the pack of a new object. Objects that differ only in name, uid etc. share a cache entry."""
    nameless = copy_of(new)
    # No manager owns these fields of the metadata.
    for name in UNOWNED:
        nameless.metadata.ClearField(name)
    # The reference is weak so that the cache does not keep the schema of a deleted CustomResourceDefinition.
    pack = _create_packs[
        scope.manager, ref(scope.version), type(new), nameless.SerializeToString(deterministic=True)
    ]
    return packing.with_time(pack, scope.seconds)


def _compute_create_pack(key: tuple[str, Any, Any, bytes]) -> tuple[bytes, int]:
    """Computes the pack of a new object, with times of 0. Also returns the size of the cache entry in bytes.

    The key has the manager, a weak reference to the version, the message class, and the serialized object.
    """
    manager, version, message, data = key
    # `version_of` is only called for existing entries. A new object has no entries.
    scope = WriteScope(manager, version(), subresource="", seconds=0, version_of=lambda _: None)
    pack = packing.packed(entries_after_update(scope, {}, None, message.FromString(data)))
    return pack, len(data) + len(pack)


_create_packs: Final = Memo(_compute_create_pack, bytes_max=256 << 10)


def _check_size(obj: ApiObject, pack: bytes) -> bytes:
    """Returns `pack`. Raises: PackTooLarge if the object would be too large to store with it."""
    if len(pack) > _SMALL_PACK_BYTES:
        bare = copy_of(obj)
        bare.metadata.ClearField("managedFields")
        if bare.ByteSize() + len(pack) > _OBJECT_BYTES_MAX:
            raise packing.PackTooLarge
    return pack


def apply_to_object(
    scope: WriteScope, live: ApiObject | None, config: dict[str, Any], *, force: bool
) -> tuple[Any, bytes]:
    """Performs a server-side apply, and returns the new object and its pack. Raises: Conflict, BadRequest."""
    entries = {} if live is None else scope.adapt_to_schema(packing.unpacked(packing.pack_of(live.metadata)))
    new, entries = applies.apply_configuration(scope, entries, live, config, force=force)
    return new, _pack_of_apply(new, entries)


def apply_to_scale(
    scope: WriteScope, live: ApiObject, scale: ApiObject, config: dict[str, Any], *, force: bool
) -> tuple[Any, bytes]:
    """Performs a server-side apply on `scale`, which is the scale subresource of `live`.

    Returns the new Scale, and the new pack of `live`. Raises: Conflict, BadRequest.
    """
    entries = packing.unpacked(packing.pack_of(live.metadata))
    new_scale, scale_entries = applies.apply_configuration(
        scales.scope_of_scale(scope), scales.to_scale(scope, entries), scale, config, force=force
    )
    return new_scale, _pack_of_apply(live, scales.from_scale(scope, entries, scale_entries))


def _pack_of_apply(obj: ApiObject, entries: Entries) -> bytes:
    try:
        return _check_size(obj, packing.packed(entries))
    except packing.PackTooLarge:
        raise BadRequest("the object is too large to be stored with its managed fields") from None


def attach_pack(new: ApiObject, old: ApiObject | None, pack: bytes) -> None:
    """Sets the pack of `new`.

    If the write would change nothing but the times of entries, `new` gets the pack of `old`, so that the
    write remains a no-op.
    """
    live = b"" if old is None else packing.pack_of(old.metadata)
    if pack != live and packing.same_but_for_times(pack, live):
        packing.set_pack(new.metadata, live)
        if new == old:
            return
    packing.set_pack(new.metadata, pack)
