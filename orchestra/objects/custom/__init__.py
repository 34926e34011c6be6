"""Custom resources: the behaviour that a CustomResourceDefinition gives to the objects of its kind.

All custom objects share one protobuf class, `pb.custom.CustomObject`. The schema, subresources, printer
columns and conversion of a custom kind are in its `CustomDefinition`, which has a `CustomVersion` for each
API version.

Start reading at `definition.py` and `version.py`. The package does no I/O: `orchestra.apiserver.custom`
reads and writes the objects, and calls conversion webhooks.
"""

from orchestra.objects.custom.definition import CustomDefinition
from orchestra.objects.custom.version import CustomVersion

__all__ = ["CustomDefinition", "CustomVersion"]
