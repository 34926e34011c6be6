"""Prunes, defaults and validates custom resources according to the OpenAPI schema in their CRD.

Objects are plain JSON values here. The steps are:

    schema = CustomSchema(version.schema.openAPIV3Schema)
    unknown_fields = schema.prune(obj)
    schema.default(obj)
    violations = schema.validate(obj, old=obj_before_the_update)

Start reading at `schema.py`. `nodes.py` turns a schema into the tree of SchemaNodes that these methods walk.
`checks/` validates the schema itself, when a CustomResourceDefinition is written.
"""

from orchestra.objects.schemas.nodes import SchemaNode
from orchestra.objects.schemas.schema import CustomSchema

__all__ = ["CustomSchema", "SchemaNode"]
