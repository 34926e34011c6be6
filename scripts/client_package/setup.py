"""Builds the distribution orchestra-client from the checkout's sources.

It shares no file with orchestra-cluster, so either can be installed and removed beside the other:

    orchestra_client_files/orchestra/   the client and the layers below it
    orchestra.py                        loads that package, unless the whole product is installed
    orchestra_client.pth                leads type checkers to that package
"""

import re
import shutil
import sys
import tempfile
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

HERE = Path(__file__).resolve().parent
# An sdist has its part of the checkout in this folder.
SDIST_SOURCES = "checkout"
ROOT = HERE / SDIST_SOURCES if (HERE / SDIST_SOURCES).is_dir() else HERE.parents[1]
sys.path.insert(0, str(ROOT / "scripts" / "generators"))

FOLDER = "orchestra_client_files"
# Whole packages, because kinds import their modules by name. The layers of the checkout's pyproject.toml keep
# them from importing any other, except `linux`, which a test rules out.
PACKAGES = ("client", "aio", "objects", "base", "pb")
LIBRARIES = (
    # It has google.rpc, the details of errors.
    "googleapis-common-protos>=1.66,<2",
    "h11>=0.16,<1",
    "pyyaml>=6,<7",
    # Without it, messages derive from `Any`, and mypy accepts every misspelled field.
    "types-protobuf>=6",
)


def copy_sources(target: Path) -> None:
    """Copies the hand-written files of the client's packages to `orchestra` below `target`."""
    generated = shutil.ignore_patterns("__pycache__", ".*", "*_pb2.py*", "*_pb2_grpc.py*")
    for package in PACKAGES:
        shutil.copytree(ROOT / "orchestra" / package, target / "orchestra" / package, ignore=generated)
    for name in ("__init__.py", "py.typed"):
        shutil.copyfile(ROOT / "orchestra" / name, target / "orchestra" / name)


class BuildClient(build_py):
    """build_py, with the client's packages and their generated code."""

    def run(self) -> None:
        from protoc import copy_protos, generate

        if self.editable_mode:
            sys.exit("orchestra-client cannot be editable: run `pip install -e .` in the checkout's root")
        super().run()
        target = Path(self.build_lib, FOLDER)
        copy_sources(target)
        generate(ROOT, target)
        copy_protos(ROOT, target)
        Path(self.build_lib, "orchestra_client.pth").write_text(f"{FOLDER}\n")


class SdistWithSources(sdist):
    """sdist, with the part of the checkout that a wheel is built from."""

    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        super().make_release_tree(base_dir, files)
        target = Path(base_dir, SDIST_SOURCES)
        copy_sources(target)
        shutil.copytree(ROOT / "protos", target / "protos")
        (target / "scripts/generators").mkdir(parents=True)
        shutil.copy(ROOT / "scripts/generators/protoc.py", target / "scripts/generators")


def main() -> None:
    from protoc import runtime_requirements

    source = (ROOT / "orchestra" / "__init__.py").read_text(encoding="utf-8")
    (version,) = re.findall(r'^__version__ = "(.+)"', source, re.MULTILINE)
    # In a new folder, a build meets no files of an earlier one, and leaves no copies in the checkout.
    with tempfile.TemporaryDirectory() as build:
        setup(
            version=version,
            install_requires=[*runtime_requirements(), *LIBRARIES],
            cmdclass={"build_py": BuildClient, "sdist": SdistWithSources},
            options={"build": {"build_base": build}},
        )


main()
