"""Generates the CustomResourceDefinitions that come with Orchestra, in `orchestra/store/objects/bundled`.

Give it checkouts of the two projects, at the tags that `scripts/official/gateway_suite/go.mod` and
`scripts/official/csi_programs/go.mod` pin. To move to another release of the Gateway API, also change
`orchestra/objects/network/gateways.py`.
"""

import argparse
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

# The folder of the definitions in each project's repository.
_GATEWAY_CRDS = "config/crd/standard"
_SNAPSHOT_CRDS = "client/config/crd"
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
    definitions: Iterable[apiextensions.CustomResourceDefinition], checkout: Path, source: str
) -> dict[str, bytes]:
    """Returns the content of each file, by its name. The content of a .gz file is not compressed yet."""
    files = {
        "LICENSE.txt": (checkout / "LICENSE").read_bytes(),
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


def _gateway_files(checkout: Path) -> dict[str, bytes]:
    """Returns the files of the Gateway API's definitions."""
    definitions = list(_definitions(checkout.glob(f"{_GATEWAY_CRDS}/*.yaml")))
    version = definitions[0].metadata.annotations[f"{gateways.GROUP}/bundle-version"]
    source = (
        f"the standard channel of the\nKubernetes Gateway API, release {version} "
        "(https://github.com/kubernetes-sigs/gateway-api)"
    )
    return _files(definitions, checkout, source)


def _snapshot_files(checkout: Path) -> dict[str, bytes]:
    """Returns the files of the definitions of VolumeSnapshots, their contents and their classes."""
    source = "the VolumeSnapshot API\n(https://github.com/kubernetes-csi/external-snapshotter)"
    return _files(_definitions(checkout.glob(f"{_SNAPSHOT_CRDS}/{snapshots.GROUP}_*.yaml")), checkout, source)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("python -m scripts.generators.bundled_definitions", description=__doc__)
    parser.add_argument("gateway_api", type=Path, help="a checkout of kubernetes-sigs/gateway-api")
    parser.add_argument("snapshotter", type=Path, help="a checkout of kubernetes-csi/external-snapshotter")
    options = parser.parse_args()
    for checkout, crds in ((options.gateway_api, _GATEWAY_CRDS), (options.snapshotter, _SNAPSHOT_CRDS)):
        if not ((checkout / "LICENSE").is_file() and any(checkout.glob(f"{crds}/*.yaml"))):
            parser.error(f"{checkout} must have the project's LICENSE, and its definitions in {crds}")
    return options


def main() -> None:
    """Replaces the folders of the bundled definitions."""
    options = _options()
    generated = {
        Path(FOLDER): _gateway_files(options.gateway_api),
        Path(SNAPSHOTS_FOLDER): _snapshot_files(options.snapshotter),
    }
    for folder, files in generated.items():
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        for name, content in files.items():
            (folder / name).write_bytes(gzip.compress(content, mtime=0) if name.endswith(".gz") else content)


if __name__ == "__main__":
    main()
