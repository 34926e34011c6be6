"""Generates the CustomResourceDefinitions that come with Orchestra, in `orchestra/store/objects/bundled`.

The Gateway API's are the standard channel of the release that `scripts/official/gateway_suite/go.mod` pins. To
move to another release, change that file and `orchestra/objects/network/gateways.py`. The definitions of
VolumeSnapshots are from the release that `scripts/official/csi_programs/go.mod` pins. Then run:

    ./scripts/install gateway-api snapshot-api && .venv/bin/python -m scripts.generators.bundled_definitions
"""

import gzip
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path

import yaml

from orchestra.objects.codec import decode
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION
from orchestra.objects.network import gateways
from orchestra.objects.strategies.custom_resource_definition import STRATEGY
from orchestra.objects.volumes import snapshots
from orchestra.pb import apiextensions
from orchestra.store.objects.bundled import FOLDER, SNAPSHOTS_FOLDER
from scripts.installer.programs import TOOLS

GATEWAY_RELEASE = TOOLS / "gateway-api"
SNAPSHOT_RELEASE = TOOLS / "snapshot-api"
_NOTICE = """\
The files *.binpb and *.binpb.gz in this folder are the CustomResourceDefinitions of {source}.

Copyright The Kubernetes Authors. Licensed under the Apache License, Version 2.0, which is in LICENSE.txt.

They were converted from YAML to protobuf, and their schemas were moved to separate files.
"""


def _definitions(paths: Iterable[Path]) -> Iterator[apiextensions.CustomResourceDefinition]:
    for path in sorted(paths):
        for manifest in yaml.load_all(path.read_bytes(), yaml.CSafeLoader):
            # The Gateway API's release also has an admission policy, which guards upgrades of definitions.
            if manifest and manifest["kind"] == CUSTOM_RESOURCE_DEFINITION.kind:
                crd = decode(apiextensions.CustomResourceDefinition, manifest).message
                STRATEGY.set_defaults(crd)
                crd.ClearField("status")
                yield crd


def _files(
    definitions: Iterable[apiextensions.CustomResourceDefinition], release: Path, source: str
) -> dict[str, bytes]:
    """Returns the content of each file, by its name. The content of a .gz file is not compressed yet."""
    files = {
        "LICENSE.txt": (release / "LICENSE").read_bytes(),
        "NOTICE.txt": _NOTICE.format(source=source).encode(),
    }
    for crd in definitions:
        plural = crd.spec.names.plural
        for version in crd.spec.versions:
            schema = version.schema.openAPIV3Schema.SerializeToString(deterministic=True)
            files[f"{plural}.{version.name}.binpb.gz"] = schema
            version.ClearField("schema")
        files[f"{plural}.binpb"] = crd.SerializeToString(deterministic=True)
    return files


def gateway_files() -> dict[str, bytes]:
    """Returns the files of the Gateway API's definitions."""
    definitions = list(_definitions(GATEWAY_RELEASE.glob("*.yaml")))
    version = definitions[0].metadata.annotations[f"{gateways.GROUP}/bundle-version"]
    source = (
        f"the standard channel of the\nKubernetes Gateway API, release {version} "
        "(https://github.com/kubernetes-sigs/gateway-api)"
    )
    return _files(definitions, GATEWAY_RELEASE, source)


def snapshot_files() -> dict[str, bytes]:
    """Returns the files of the definitions of VolumeSnapshots, their contents and their classes."""
    source = "the VolumeSnapshot API\n(https://github.com/kubernetes-csi/external-snapshotter)"
    return _files(_definitions(SNAPSHOT_RELEASE.glob(f"{snapshots.GROUP}_*.yaml")), SNAPSHOT_RELEASE, source)


def main() -> None:
    """Replaces the folders of the bundled definitions."""
    for folder, files in ((Path(FOLDER), gateway_files()), (Path(SNAPSHOTS_FOLDER), snapshot_files())):
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        for name, content in files.items():
            (folder / name).write_bytes(gzip.compress(content, mtime=0) if name.endswith(".gz") else content)


if __name__ == "__main__":
    main()
