"""Checks custom objects without a master, for dry runs. The rules in CEL are left to the master."""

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
from orchestra.objects.schemas import Schema
from orchestra.objects.validation.metadata import validate_metadata
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import apiextensions

_RULES = "x-kubernetes-validations"


async def schema_for(session: Session, kind: CustomKind) -> Schema:
    """The schema of a kind without its rules in CEL. It is made once. Raises: ApiError."""
    if kind.schema is None:
        if isinstance(kind, DefinedKind):
            data = schema_to_json(kind.props)
        else:
            data = json.loads((await session.client.kind(kind.served.resource, with_schema=True)).schema)
        _drop_rules(data)
        props = apiextensions.JSONSchemaProps()
        # A master has accepted the schema. A newer one may have added keywords.
        SchemaReader(lambda *_: None, strict=False).fill(props, data, None)
        kind.schema = Schema(props)
    schema: Schema = kind.schema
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


def violations_in(schema: Schema, obj: ParsedObject) -> list[Violation]:
    """What a master would say of a new object: its unknown fields, or else its other mistakes."""
    data = clone(manifest_of(obj))
    problems = schema.prune(data)
    if unknown := [each.violation() for each in problems if each.reason == UNKNOWN]:
        return unknown
    if "status" in obj.custom_kind.served.subresources:
        data.pop("status", None)
    schema.default(data)
    errors = FieldErrors()
    metadata = copy_of(obj.metadata)
    metadata.name = metadata.name or f"{metadata.generateName}00000"
    metadata.namespace *= obj.custom_kind.namespaced
    validate_metadata(errors, metadata, obj.custom_kind, dns_subdomain)
    return [*errors.violations, *(each.violation() for each in problems), *schema.validate(data)]
