"""Patches on JSON values: merge (RFC 7386), JSON (RFC 6902), strategic merge, and apply's three-way diff.

Pure: no input is changed, and no output shares a list or an object with an input. Size and depth are bounded.
How lists merge comes from the fields' options; the codec and validation check the result.
"""

from orchestra.objects.patches.diff import three_way
from orchestra.objects.patches.merge import merge_patch, three_way_merge
from orchestra.objects.patches.operations import OPERATIONS_MAX, json_patch
from orchestra.objects.patches.strategic import strategic_merge
from orchestra.objects.patches.values import DEPTH_MAX, PATCH_BYTES_MAX, clone, load_patch, same

__all__ = [
    "DEPTH_MAX",
    "OPERATIONS_MAX",
    "PATCH_BYTES_MAX",
    "clone",
    "json_patch",
    "load_patch",
    "merge_patch",
    "same",
    "strategic_merge",
    "three_way",
    "three_way_merge",
]
