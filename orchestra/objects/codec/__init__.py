"""Converts protobuf messages to and from Kubernetes' JSON.

The conversion is driven by the protobuf descriptors. Our `.proto` files mark a field that needs special
treatment with the field option `k8s` (see `options.proto`). The output follows Kubernetes' conventions:
fields that Go tags `json:",inline"` are merged into their parent, times are in RFC 3339, quantities in
canonical form, IntOrString is a plain value, and int64 a number. `served_json` is like `to_json`, but has
exactly the fields that Kubernetes' API server writes, including empty ones such as `resources: {}`. Decoding
reports all problems at once, with their paths. By default, an unknown field is a problem too. The rules of
individual kinds are checked later, by validation.

Start with `schema`, which describes a message's JSON form, and then read `encode` and `decode`.
"""

from orchestra.objects.codec.decode import Decoded, decode, from_json
from orchestra.objects.codec.encode import served_json, served_text, to_json
from orchestra.objects.codec.manifest import decode_manifest, from_manifest, to_manifest, type_meta
from orchestra.objects.codec.problems import FieldProblem, MapKey, Path, render_path
from orchestra.objects.codec.schema import Field, Schema, Shape, schema_of

__all__ = [
    "Decoded",
    "Field",
    "FieldProblem",
    "MapKey",
    "Path",
    "Schema",
    "Shape",
    "decode",
    "decode_manifest",
    "from_json",
    "from_manifest",
    "render_path",
    "schema_of",
    "served_json",
    "served_text",
    "to_json",
    "to_manifest",
    "type_meta",
]
