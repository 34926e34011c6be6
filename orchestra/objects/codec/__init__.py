"""Converts messages to and from Kubernetes' JSON, driven by the protobuf descriptors and their (k8s) options.

Output is what Kubernetes' API server writes: embedded structs inlined, times in RFC 3339, quantities in
canonical form, IntOrString as a plain value, int64 as numbers. Decoding is strict and reports all mistakes at
once, with their paths. Rules of single kinds are checked by validation, not here.
"""

from orchestra.objects.codec.decode import Decoded, decode, from_json
from orchestra.objects.codec.encode import served_json, to_json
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
    "to_json",
    "to_manifest",
    "type_meta",
]
