"""The objects of testdata/unheeded_kinds.yaml."""

import copy
from functools import cache
from pathlib import Path
from typing import Any

import yaml

from orchestra.objects.codec import from_manifest

PATH = Path(__file__).parents[2] / "testdata" / "unheeded_kinds.yaml"


@cache
def manifests() -> dict[str, Any]:
    return {each["kind"]: each for each in yaml.load_all(PATH.read_bytes(), yaml.CSafeLoader)}


def manifest(kind: str) -> Any:
    return copy.deepcopy(manifests()[kind])


def decoded(data: Any) -> Any:
    obj, violations = from_manifest(data)
    assert violations == []
    return obj
