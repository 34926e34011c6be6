"""The CustomResourceDefinitions (CRDs) that come with Orchestra: the Gateway API, and VolumeSnapshots.

A master serves the kind of a bundled definition as long as the cluster has no CRD of the same name (see
`defined_kinds.py`). A bundled definition is never stored as a CRD object, so a user or a Helm chart can
create the real CRD at any time without a conflict over its ownership. That CRD then takes over the kind's
objects.

`scripts/generators/bundled_definitions.py` generates the files in the subfolders, which are serialized
protobuf messages:

- `PLURAL.binpb` is a CRD without its schemas. These small files are read when a master starts.
- `PLURAL.VERSION.binpb.gz` is the schema of one version. It is read when a request first needs it.
"""

import os
import zlib
from functools import partial
from typing import Final

from orchestra.objects.custom import CustomDefinition
from orchestra.pb import apiextensions

FOLDER: Final = os.path.join(os.path.dirname(__file__), "gateway_api")
SNAPSHOTS_FOLDER: Final = os.path.join(os.path.dirname(__file__), "snapshot_api")
# The value of `wbits` that makes zlib use the gzip format.
_GZIP: Final = 16 + zlib.MAX_WBITS


def bundled_definitions() -> list[CustomDefinition]:
    """Reads the bundled definitions, without their schemas."""
    definitions = []
    for folder in (FOLDER, SNAPSHOTS_FOLDER):
        for name in sorted(os.listdir(folder)):
            if name.endswith(".binpb"):
                crd = apiextensions.CustomResourceDefinition.FromString(_read(folder, name))
                read_schema = partial(_read_schema, folder, crd.spec.names.plural)
                definitions.append(CustomDefinition(crd, read_schema=read_schema))
    return definitions


def _read_schema(folder: str, plural: str, version: str) -> bytes:
    return zlib.decompress(_read(folder, f"{plural}.{version}.binpb.gz"), _GZIP)


def _read(folder: str, name: str) -> bytes:
    with open(os.path.join(folder, name), "rb") as file:
        return file.read()
