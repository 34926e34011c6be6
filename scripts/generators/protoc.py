"""Turns protos/ into orchestra/pb: messages, gRPC stubs and their type stubs."""

import re
import shutil
import sys
from importlib import resources
from importlib.metadata import requires, version
from pathlib import Path

from grpc_tools import protoc

ROOT = Path(__file__).resolve().parents[2]


def generate(root: Path = ROOT, target: Path | None = None) -> None:
    """Writes the generated modules into orchestra/pb below `target`, which is `root` by default.

    Raises: SystemExit when protoc refuses a file, after it has printed why.
    """
    target = target or root
    files = sorted((root / "protos" / "orchestra" / "pb").glob("*.proto"))
    includes = resources.files("grpc_tools") / "_proto"
    arguments = [
        "protoc",
        f"-I{root / 'protos'}",
        f"-I{includes}",
        f"--python_out={target}",
        f"--mypy_out=quiet:{target}",
        *[str(file) for file in files],
    ]
    services = [str(file) for file in files if "\nservice " in file.read_text(encoding="utf-8")]
    with_services = [
        "protoc",
        f"-I{root / 'protos'}",
        f"-I{includes}",
        f"--grpc_python_out={target}",
        f"--mypy_grpc_out=quiet:{target}",
        *services,
    ]
    if protoc.main(arguments) or protoc.main(with_services):
        sys.exit("protoc failed: see above")


def copy_protos(root: Path, target: Path) -> None:
    """Puts the .proto files beside the generated modules of a wheel, for `orchestra.client.protos`."""
    folder = target / "orchestra" / "pb"
    # An earlier build may have left files that are gone.
    for stale in folder.glob("*.proto"):
        stale.unlink()
    for file in (root / "protos" / "orchestra" / "pb").glob("*.proto"):
        shutil.copyfile(file, folder / file.name)


def runtime_requirements() -> list[str]:
    """Returns the versions of grpcio and protobuf that the generated code runs with.

    It refuses a grpcio older than its generator, and a protobuf older than the one that the generator asks for.
    It runs with the next major version of protobuf, too.
    Source: https://protobuf.dev/support/cross-version-runtime-guarantee/
    """
    (asked,) = (line for line in requires("grpcio-tools") or () if re.match(r"protobuf\b", line))
    found = re.search(r">=\s*((\d+)[.\d]*)", asked)
    if found is None:
        raise SystemExit(f"grpcio-tools does not say which protobuf its code needs: {asked}")
    protobuf, major = found.groups()
    return [f"grpcio>={version('grpcio-tools')},<2", f"protobuf>={protobuf},<{int(major) + 2}"]


if __name__ == "__main__":
    generate()
