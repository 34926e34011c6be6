"""One API version of a custom kind: its names, schema, subresources and table columns.

`CustomVersion` derives from `Resource`, so the store and the APIs can treat custom and built-in kinds alike.

An object is "normalized" if its content has been pruned and defaulted. Its `schemaHash` then identifies the
schema that was used, so that reads can skip this work until the schema changes.
"""

from collections.abc import Callable, Mapping
from functools import cached_property
from hashlib import blake2b
from itertools import count, islice
from typing import TYPE_CHECKING, Any, Final

from orchestra.base.errors import BadRequest, invalid
from orchestra.base.varint import read_varint
from orchestra.objects.codec import FieldProblem
from orchestra.objects.codec.content import content_of, encoded_content
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import AddedKind
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership.layouts import Layout
from orchestra.objects.ownership.scopes import CustomServedVersion
from orchestra.objects.syntax.json_values import load_json
from orchestra.pb import apiextensions, custom

# Every master has the versions of the bundled definitions, but most clusters have no custom object. So the
# code for objects is imported where it is first used.
if TYPE_CHECKING:
    from orchestra.objects.custom.columns import Columns
    from orchestra.objects.custom.declared import Schema
    from orchestra.objects.custom.scale import ScalePaths
    from orchestra.objects.schemas import CustomSchema

# Compiling a larger schema takes too long for the event loop.
_LARGE_SCHEMA_BYTES: Final = 32 << 10
# The most errors about nulls that one server-side apply reports.
_NULL_ERRORS_MAX: Final = 100
_serials: Final = count()


class CustomVersion(Resource, CustomServedVersion):
    """A custom kind in one API version. If `declared` is given, it returns the schema, which `spec` then
    lacks.
    """

    # The CustomDefinition to which this version belongs. It is a `weakref.proxy` in the copies of the
    # versions that `CustomDefinition.retire` makes, which break the reference cycle.
    definition: Any

    def __init__(
        self,
        kind: AddedKind,
        names: apiextensions.CustomResourceDefinitionNames,
        spec: apiextensions.CustomResourceDefinitionVersion,
        warning: str,
        declared: "Callable[[], Schema] | None" = None,
    ) -> None:
        super().__init__(
            kind,
            f"{kind.group}/{spec.name}",
            short_names=tuple(names.shortNames),
            categories=tuple(names.categories),
        )
        self.singular = names.singular or self.singular
        self.list_kind = names.listKind or self.list_kind
        # The deprecation warning for clients of this version, or "".
        self.warning = warning
        # A number unique to this CustomVersion. Cache keys include it, so a changed CRD gets new entries.
        self.serial = next(_serials)
        self.scalable = spec.subresources.HasField("scale")
        self.scale: ScalePaths | None = None
        if self.scalable:
            from orchestra.objects.custom import scale

            self.scale = scale.ScalePaths(spec.subresources.scale)
        # The path of the field that holds the desired number of replicas.
        self.replicas_path = self.scale.spec_replicas_path if self.scale else ()
        # The paths of the fields that field selectors support besides the name and the namespace.
        self.selectable = tuple(each.jsonPath.removeprefix(".") for each in spec.selectableFields)
        # The parts of the version's spec that are needed later. The schema is kept separately.
        self.spec = apiextensions.CustomResourceDefinitionVersion(
            subresources=copy_of(spec.subresources),
            additionalPrinterColumns=spec.additionalPrinterColumns,
            selectableFields=spec.selectableFields,
        )
        # Serialized, a schema takes a fraction of the memory.
        self._serialized = spec.schema.openAPIV3Schema.SerializeToString(deterministic=True)
        self._declared = declared

    def _read_schema(self) -> bytes:
        if self._declared and not self._serialized:
            self._serialized = self._declared().props().SerializeToString(deterministic=True)
        return self._serialized

    @property
    def has_status(self) -> bool:
        return self.spec.subresources.HasField("status")

    def props(self) -> apiextensions.JSONSchemaProps:
        """Decodes the version's `openAPIV3Schema`. The result is not cached."""
        return apiextensions.JSONSchemaProps.FromString(self._read_schema())

    @cached_property
    def schema(self) -> "CustomSchema":
        """The schema, which the first access compiles."""
        from orchestra.objects.schemas import CustomSchema
        from orchestra.objects.schemas.nodes import compile_node

        root = compile_node(self.props())
        return CustomSchema(self._declared().attach_checks(root) if self._declared else root)

    @property
    def is_slow_to_load(self) -> bool:
        """Whether the schema is not compiled yet, and compiling it would block the event loop too long."""
        # A bundled kind's schema has to be imported and built first.
        is_large = self._declared is not None or len(self._serialized) > _LARGE_SCHEMA_BYTES
        return is_large and "schema" not in vars(self)

    @cached_property
    def schema_hash(self) -> int:
        """A hash of the schema. An object with this `schemaHash` needs no pruning and no defaulting."""
        return int.from_bytes(blake2b(self._read_schema(), digest_size=8).digest(), signed=True)

    @cached_property
    def layout(self) -> Layout:
        """Describes how server-side apply merges the fields of this version."""
        from orchestra.objects.custom.layouts import layout_of_schema

        return layout_of_schema(self.schema.root)

    @cached_property
    def columns(self) -> "Columns":
        """The columns that `kubectl get` shows for this version."""
        from orchestra.objects.custom.columns import Columns

        return Columns(self.spec.additionalPrinterColumns)

    def set_type_fields(self, obj: Any) -> Any:
        """Fills in a CustomObject's apiVersion, kind, plural and scope, and returns the same object."""
        obj.apiVersion = self.api_version
        obj.kind = self.kind
        obj.plural = self.plural
        obj.namespaced = self.namespaced
        return obj

    def to_stored(self, obj: Any) -> Any:
        """Fills in the object's type fields. It does not convert to the storage version."""
        return self.set_type_fields(obj)

    def replicas(self, obj: custom.CustomObject) -> int:
        if self.scale is None:
            return 0
        return self.scale.replicas(content_of(obj)) or 0

    def normalize(self, obj: custom.CustomObject) -> list[FieldProblem]:
        """Prunes and defaults an incoming object in place. Returns its unknown and malformed fields.

        Raises: BadRequest if its content is not a JSON object, or exceeds the limits on size and depth.
        """
        content, _duplicate_keys = load_json(obj.content or b"{}", subject="the object's content")
        if not isinstance(content, dict):
            raise BadRequest("the object's content is no JSON object")
        problems = self.schema.prune(content)
        self.schema.default(content)
        obj.content = encoded_content(content)
        obj.schemaHash = self.schema_hash
        return problems

    def check_applied(self, obj: Any, config: Mapping[str, object], subresource: str) -> None:
        """Rejects a server-side apply whose manifest, `config`, has a null that the schema forbids.

        `obj` is the result of the merge. Writes other than server-side apply silently drop such nulls.
        """
        if b"null" not in obj.content:
            return
        from orchestra.objects.custom.layouts import disallowed_nulls

        # Only the fields that the request can write are checked. If the kind has a status subresource, those
        # are `status` for a request to /status, and all other fields for any other request.
        applied = {
            name: value
            for name, value in config.items()
            if not self.has_status or (name == "status") == (subresource == "status")
        }
        violations = list(
            islice(disallowed_nulls(self.schema.root, applied, content_of(obj), path=""), _NULL_ERRORS_MAX)
        )
        if violations:
            raise invalid(self.kind, obj.metadata.name, violations)

    def read(self, obj: custom.CustomObject) -> custom.CustomObject:
        """Returns a stored object of this version, normalized. It is copied only if it needs changes."""
        if obj.schemaHash == self.schema_hash and obj.kind == self.kind:
            return obj
        normalized = copy_of(obj)
        self.set_type_fields(normalized)
        content = content_of(obj)
        self.schema.normalize_stored(content)
        normalized.content = encoded_content(content)
        normalized.schemaHash = self.schema_hash
        return normalized

    def finish_conversion(self, obj: custom.CustomObject) -> custom.CustomObject:
        """Finishes a conversion to this version in place. Like Kubernetes, it prunes but sets no defaults."""
        if obj.schemaHash != self.schema_hash:
            content = content_of(obj)
            self.schema.prune(content)
            obj.content = encoded_content(content)
            # Defaults may still be missing, and 0 marks the object as not normalized.
            obj.schemaHash = 0 if self.schema.has_defaults else self.schema_hash
        self.set_type_fields(obj)
        return obj

    def can_serve_unchanged(self, encoded: bytes) -> bool:
        """Whether a serialized object is in this version and normalized, and so can be served as it is.

        It compares bytes instead of decoding the object.
        """
        head, tail = self._prefix_and_suffix
        if not encoded.endswith(tail):
            return False
        # Skip the first field, the metadata: one byte of tag, its length, and its bytes.
        size, start = read_varint(encoded, start=1)
        return encoded.startswith(head, start + size)

    @cached_property
    def _prefix_and_suffix(self) -> tuple[bytes, bytes]:
        """The serialized fields before and after the content in a normalized object of this version."""
        head = custom.CustomObject(apiVersion=self.api_version, kind=self.kind)
        tail = custom.CustomObject(
            plural=self.plural, namespaced=self.namespaced, schemaHash=self.schema_hash
        )
        return head.SerializeToString(), tail.SerializeToString()
