"""Uses an object's managed fields to decide which of its annotations to hide from a client.

Terraform treats annotations that are not in its configuration as drift, and removes them. The REST API
therefore hides Orchestra's own annotations from it. Terraform's updates then lack those annotations, so the
store copies them over from the stored object.
"""

from collections.abc import Iterable

from orchestra.objects.kinds import ApiObject
from orchestra.objects.ownership.entries import APPLY, from_messages
from orchestra.objects.ownership.packing import pack_of, unpacked


def hidden_from(manager: str, keys: Iterable[str], obj: ApiObject) -> list[str]:
    """Returns the annotations among `keys` that the object has, and that no user has configured.

    `manager` is the client's field manager name. An annotation counts as configured if that manager has
    written it, or if any manager owns it through server-side apply.
    """
    metadata = obj.metadata
    present = [key for key in keys if key in metadata.annotations]
    if not present:
        return []
    pack = pack_of(metadata)
    try:
        entries = unpacked(pack) if pack else from_messages(metadata.managedFields)
    except ValueError:
        # Malformed managedFields must not make the object unreadable.
        entries = {}
    configured: set[str] = set()
    for owner, entry in entries.items():
        if owner.manager == manager or owner.operation == APPLY:
            configured.update(entry.fields.get("f:metadata", {}).get("f:annotations", {}))
    return [key for key in present if f"f:{key}" not in configured]
