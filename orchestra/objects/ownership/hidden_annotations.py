"""Decides which annotations of an object a client neither sees nor removes, by who has written them.

The REST API hides Orchestra's annotations from Terraform (see `orchestra.api.rest.terraform`), and the store
keeps the same ones in that client's updates.
"""

from collections.abc import Iterable

from orchestra.objects.kinds import ApiObject
from orchestra.objects.ownership.entries import APPLY, from_messages
from orchestra.objects.ownership.packing import pack_of, unpacked


def hidden_from(manager: str, keys: Iterable[str], obj: ApiObject) -> list[str]:
    """Returns those of `keys` that the object has, and that are not in a user's configuration.

    An annotation is in a configuration if `manager` has written it, or if anybody has applied it.
    """
    metadata = obj.metadata
    present = [key for key in keys if key in metadata.annotations]
    if not present:
        return []
    pack = pack_of(metadata)
    try:
        entries = unpacked(pack) if pack else from_messages(metadata.managedFields)
    except ValueError:
        # Like a damaged pack, malformed entries must not make the object unreadable.
        entries = {}
    configured: set[str] = set()
    for owner, entry in entries.items():
        if owner.manager == manager or owner.operation == APPLY:
            configured.update(entry.fields.get("f:metadata", {}).get("f:annotations", {}))
    return [key for key in present if f"f:{key}" not in configured]
