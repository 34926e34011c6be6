"""One version of a custom kind: its names, its schema and its subresources."""

from collections.abc import Mapping
from functools import cached_property
from hashlib import blake2b
from itertools import count, islice
from typing import Any, Final

from orchestra.base.errors import BadRequest, invalid
from orchestra.base.varint import read_varint
from orchestra.objects.codec import FieldProblem
from orchestra.objects.codec.content import content_of, encoded_content
from orchestra.objects.copying import copy_of
from orchestra.objects.custom.columns import Columns
from orchestra.objects.custom.layouts import layout_of_schema, stated_nulls
from orchestra.objects.custom.scale import ScalePaths
from orchestra.objects.kinds import AddedKind
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership.layouts import Layout
from orchestra.objects.ownership.scopes import CustomForm
from orchestra.objects.schemas import Schema
from orchestra.objects.syntax.json_values import load_json
from orchestra.pb import apiextensions, custom

# Compiling a larger schema is a long step.
_LARGE_SCHEMA_BYTES: Final = 32 << 10
_NULLS_NAMED_MAX: Final = 100
_serials: Final = count()


class Version(Resource, CustomForm):
    """The form of a custom kind in one version. Its objects have its apiVersion.

    An object is settled if it is pruned and has its defaults. Its `schemaHash` then says so.
    """

    # The Definition that has this version.
    definition: Any

    def __init__(
        self,
        kind: AddedKind,
        names: apiextensions.CustomResourceDefinitionNames,
        spec: apiextensions.CustomResourceDefinitionVersion,
        warning: str,
    ) -> None:
        super().__init__(
            kind,
            f"{kind.group}/{spec.name}",
            short_names=tuple(names.shortNames),
            categories=tuple(names.categories),
        )
        self.singular = names.singular or self.singular
        self.list_kind = names.listKind or self.list_kind
        self.warning = warning
        self.serial = next(_serials)
        self.scalable = spec.subresources.HasField("scale")
        self.scale = ScalePaths(spec.subresources.scale) if self.scalable else None
        self.replicas_path = self.scale.wanted if self.scale else ()
        self.selectable = tuple(each.jsonPath.removeprefix(".") for each in spec.selectableFields)
        # The version as the definition has it, without its schema.
        self.spec = apiextensions.CustomResourceDefinitionVersion(
            subresources=copy_of(spec.subresources),
            additionalPrinterColumns=spec.additionalPrinterColumns,
            selectableFields=spec.selectableFields,
        )
        # Encoded, a schema takes a fraction of the memory.
        self._schema = spec.schema.openAPIV3Schema.SerializeToString(deterministic=True)

    @property
    def has_status(self) -> bool:
        return self.spec.subresources.HasField("status")

    def props(self) -> apiextensions.JSONSchemaProps:
        """Decodes the version's `openAPIV3Schema`. The result is not cached."""
        return apiextensions.JSONSchemaProps.FromString(self._schema)

    @cached_property
    def schema(self) -> Schema:
        """The schema, which the first call compiles."""
        made = Schema(self.props())
        _ = made.root
        return made

    @property
    def is_slow_to_load(self) -> bool:
        return len(self._schema) > _LARGE_SCHEMA_BYTES and "schema" not in vars(self)

    @cached_property
    def schema_hash(self) -> int:
        """Equal for equal schemas. An object with this `schemaHash` needs no pruning and no defaults."""
        return int.from_bytes(blake2b(self._schema, digest_size=8).digest(), signed=True)

    @cached_property
    def layout(self) -> Layout:
        return layout_of_schema(self.schema.root)

    @cached_property
    def columns(self) -> Columns:
        """The version's Table."""
        return Columns(self.spec.additionalPrinterColumns)

    def adopt(self, obj: Any) -> Any:
        """Makes a CustomObject one of this kind and version, in place and unconverted, and returns it."""
        obj.apiVersion = self.api_version
        obj.kind = self.kind
        obj.plural = self.plural
        obj.namespaced = self.namespaced
        return obj

    def to_stored(self, obj: Any) -> Any:
        return self.adopt(obj)

    def replicas(self, obj: custom.CustomObject) -> int:
        return (self.scale and self.scale.replicas(content_of(obj))) or 0

    def settle(self, obj: custom.CustomObject) -> list[FieldProblem]:
        """Prunes and defaults a written object in place. Returns what `Schema.prune` has found.

        Raises: BadRequest if its content is no JSON object, or is beyond the limits.
        """
        content, _ = load_json(obj.content or b"{}", "the object's content")
        if not isinstance(content, dict):
            raise BadRequest("the object's content is no JSON object")
        problems = self.schema.prune(content)
        self.schema.default(content)
        obj.content = encoded_content(content)
        obj.schemaHash = self.schema_hash
        return problems

    def check_applied(self, obj: Any, config: Mapping[str, object], subresource: str) -> None:
        """Kubernetes drops the nulls of an update, and refuses those of an apply."""
        if b"null" not in obj.content:
            return
        stated = {
            name: value
            for name, value in config.items()
            if not self.has_status or (name == "status") == (subresource == "status")
        }
        if found := list(
            islice(stated_nulls(self.schema.root, stated, content_of(obj), ""), _NULLS_NAMED_MAX)
        ):
            raise invalid(self.kind, obj.metadata.name, found)

    def read(self, obj: custom.CustomObject) -> custom.CustomObject:
        """A stored object of this version, settled. It is copied only if the schema is not the same."""
        if obj.schemaHash == self.schema_hash and obj.kind == self.kind:
            return obj
        settled = copy_of(obj)
        self.adopt(settled)
        content = content_of(obj)
        self.schema.read(content)
        settled.content = encoded_content(content)
        settled.schemaHash = self.schema_hash
        return settled

    def take(self, obj: custom.CustomObject) -> custom.CustomObject:
        """Finishes a conversion to this version in place. As in Kubernetes, it prunes and sets no default."""
        if obj.schemaHash != self.schema_hash:
            content = content_of(obj)
            self.schema.prune(content)
            obj.content = encoded_content(content)
            obj.schemaHash = 0 if self.schema.has_defaults else self.schema_hash
        self.adopt(obj)
        return obj

    def serves(self, encoded: bytes) -> bool:
        """Whether an encoded object is a settled one of this version. It decodes nothing."""
        head, tail = self._marks
        if not encoded.endswith(tail):
            return False
        size, start = read_varint(encoded, 1)
        return encoded.startswith(head, start + size)

    @cached_property
    def _marks(self) -> tuple[bytes, bytes]:
        """The encoded fields before and after the content of such an object."""
        head = custom.CustomObject(apiVersion=self.api_version, kind=self.kind)
        tail = custom.CustomObject(
            plural=self.plural, namespaced=self.namespaced, schemaHash=self.schema_hash
        )
        return head.SerializeToString(), tail.SerializeToString()
