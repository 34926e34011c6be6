"""Prunes, defaults and validates custom resources according to the OpenAPI schema of their definition.

Objects are plain JSON values here. `orchestra.objects.custom` and the command line use this package:

    schema = CustomSchema(version.schema.openAPIV3Schema)
    unknown = schema.prune(obj)
    schema.default(obj)
    violations = schema.validate(obj, old)

Start reading at `schema.py`, and at `nodes.py` for the compiled form of a schema. `checks/` validates the
schema itself, when a CustomResourceDefinition is written.
"""

from orchestra.objects.schemas.nodes import SchemaNode
from orchestra.objects.schemas.schema import CustomSchema

__all__ = ["CustomSchema", "SchemaNode"]
