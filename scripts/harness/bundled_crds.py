"""Makes CustomResourceDefinition objects of the definitions that Orchestra serves without any."""

import gzip
from pathlib import Path
from typing import Any

from orchestra.objects.codec import to_manifest
from orchestra.pb import apiextensions
from orchestra.store.objects.bundled import FOLDER


def gateway_crd(plural: str) -> dict[str, Any]:
    """Returns the manifest of a bundled kind of the Gateway API, with the schemas of all its versions."""
    crd = apiextensions.CustomResourceDefinition.FromString(Path(FOLDER, f"{plural}.binpb").read_bytes())
    for version in crd.spec.versions:
        schema = Path(FOLDER, f"{plural}.{version.name}.binpb.gz").read_bytes()
        version.schema.openAPIV3Schema.ParseFromString(gzip.decompress(schema))
    return to_manifest(crd)
