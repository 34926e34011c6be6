"""Patches on JSON values: merge patch (RFC 7386), JSON patch (RFC 6902), and strategic merge patch.

`three_way` computes a strategic merge patch, and `three_way_merge` a merge patch, as `kubectl apply` does.

No input is changed, and no output shares a list or an object with an input. Size and depth are limited. A
strategic merge patch needs each list's patchMergeKey, which Orchestra's .proto files declare on the field, as
in `merge_key: "name"`. The result is not checked here: the caller decodes and validates it.
"""

from orchestra.objects.patches.diff import three_way
from orchestra.objects.patches.merge import merge_patch, three_way_merge
from orchestra.objects.patches.operations import OPERATIONS_MAX, json_patch
from orchestra.objects.patches.strategic import strategic_merge
from orchestra.objects.patches.values import DEPTH_MAX, PATCH_BYTES_MAX, clone, json_equal, load_patch

__all__ = [
    "DEPTH_MAX",
    "OPERATIONS_MAX",
    "PATCH_BYTES_MAX",
    "clone",
    "json_equal",
    "json_patch",
    "load_patch",
    "merge_patch",
    "strategic_merge",
    "three_way",
    "three_way_merge",
]
