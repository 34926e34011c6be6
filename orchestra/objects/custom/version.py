"""One version of a custom kind: its names, its schema and its subresources."""

from functools import cached_property
from hashlib import blake2b
from typing import Any

from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import AddedKind, ApiObject
from orchestra.objects.kinds.resources import Resource
from orchestra.pb import apiextensions


class Version(Resource):
    """The form of a custom kind in one version. Its objects have its apiVersion."""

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
        self.scalable = spec.subresources.HasField("scale")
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
        """Decodes the version's `openAPIV3Schema`, anew at each call."""
        return apiextensions.JSONSchemaProps.FromString(self._schema)

    @cached_property
    def schema_hash(self) -> int:
        """Equal for equal schemas. An object with this `schemaHash` needs no pruning and no defaults."""
        return int.from_bytes(blake2b(self._schema, digest_size=8).digest(), signed=True)

    def adopt(self, obj: ApiObject) -> ApiObject:
        """Makes a CustomObject one of this kind and version, in place and unconverted, and returns it."""
        obj.apiVersion, obj.kind = self.api_version, self.kind
        obj.plural, obj.namespaced = self.plural, self.namespaced
        return obj
