"""Prunes, defaults and validates custom objects by their schemas, as plain JSON values.

    schema = Schema(version.schema.openAPIV3Schema)
    unknown = schema.prune(obj)
    schema.default(obj)
    violations = schema.validate(obj, old)

`checks/` has the rules for a schema itself, which apply when its definition is written.
"""

from orchestra.objects.schemas.nodes import Node
from orchestra.objects.schemas.schema import Schema

__all__ = ["Node", "Schema"]
