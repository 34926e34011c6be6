"""Validates custom objects against their schemas on the client side, for the CLI's dry runs.

Validation rules in CEL are skipped: only the server evaluates them.
"""

import json
from typing import Any

from orchestra.base.errors import Violation
from orchestra.cli.resources.custom import DefinedKind
from orchestra.cli.session import Session
from orchestra.client.custom_forms import manifest_of
from orchestra.objects.codec.json_schema import SchemaReader, schema_to_json
from orchestra.objects.codec.problems import UNKNOWN
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds.served import CustomKind, ParsedObject
from orchestra.objects.names import dns_subdomain
from orchestra.objects.patches import clone
from orchestra.objects.schemas import CustomSchema
from orchestra.objects.validation.metadata import validate_metadata
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import apiextensions

_RULES = "x-kubernetes-validations"


async def schema_for(session: Session, kind: CustomKind) -> CustomSchema:
    """Returns a kind's schema without its CEL rules, and caches it in the kind. Raises: ApiError."""
    if kind.schema is None:
        if isinstance(kind, DefinedKind):
            data = schema_to_json(kind.props)
        else:
            data = json.loads((await session.client.kind(kind.served.resource, with_schema=True)).schema)
        _drop_rules(data)
        props = apiextensions.JSONSchemaProps()
        # `strict` is off, because a schema from a newer server may have keywords that this version does not
        # know.
        SchemaReader(report=lambda *_: None, strict=False).fill(props, data, path=None)
        kind.schema = CustomSchema(props)
    schema: CustomSchema = kind.schema
    return schema


def _drop_rules(schema: Any) -> None:
    if isinstance(schema, dict):
        schema.pop(_RULES, None)
        for inner in (
            *schema.get("properties", {}).values(),
            schema.get("items"),
            schema.get("additionalProperties"),
        ):
            _drop_rules(inner)


def violations_in(schema: CustomSchema, obj: ParsedObject) -> list[Violation]:
    """Validates a new object as the server would. If it has unknown fields, only those are returned."""
    # A copy, because the steps below modify it in place.
    data = clone(manifest_of(obj))
    # Apart from unknown fields, the problems are about malformed fields in embedded objects
    # (x-kubernetes-embedded-resource).
    problems = schema.prune(data)
    if unknown := [each.violation() for each in problems if each.reason == UNKNOWN]:
        return unknown
    if "status" in obj.custom_kind.served.subresources:
        data.pop("status", None)
    schema.default(data)
    errors = FieldErrors()
    metadata = copy_of(obj.metadata)
    # The server would append five random characters to a generateName.
    metadata.name = metadata.name or f"{metadata.generateName}00000"
    metadata.namespace = metadata.namespace if obj.custom_kind.namespaced else ""
    validate_metadata(errors, metadata, obj.custom_kind, name_check=dns_subdomain)
    return [*errors.violations, *(each.violation() for each in problems), *schema.validate(data)]
