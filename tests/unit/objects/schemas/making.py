"""Schemas and definitions for tests."""

from pathlib import Path

import yaml

from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.schemas import CustomSchema
from tests.unit.objects.custom.samples import crd, version

TEXT = {"type": "string"}


def table(name):
    return yaml.load(
        (Path(__file__).parents[3] / "testdata" / "schemas" / name).read_bytes(), yaml.CSafeLoader
    )


def having(**properties):
    return {"type": "object", "properties": properties}


def list_of(items, **more):
    return {"type": "array", "items": items, **more}


def ruled(schema, *rules):
    return {**schema, "x-kubernetes-validations": [{"rule": rule} for rule in rules]}


def definition_of(root, **more):
    made = crd(version(schema=root, **more))
    set_defaults(made)
    return made


def schema_of(root):
    return CustomSchema(definition_of(root).spec.versions[0].schema.openAPIV3Schema)
