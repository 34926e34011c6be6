"""Custom objects: the rules that a CustomResourceDefinition gives to the objects of its kind.

Every custom object is a `pb.custom.CustomObject`, and `kind_of` finds its AddedKind, which is only names. The
rules are in a `Definition`, which a master's Registry holds, with a `Version` for each of its versions.
"""

from orchestra.objects.custom.definition import Definition
from orchestra.objects.custom.version import Version

__all__ = ["Definition", "Version"]
