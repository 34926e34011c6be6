"""`scripts/setup` with the real pip, on a tiny project of the same shape whose packages come from a folder."""

import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from scripts.installer.programs import ROOT

PYPROJECT = """
[build-system]
requires = []
build-backend = "backend"
backend-path = ["."]
"""
# A build backend that hands pip a ready wheel, because setuptools would have to be downloaded.
BACKEND = """
import shutil
def build_editable(wheel_directory, config_settings=None, metadata_directory=None):
    shutil.copy("orchestra_cluster-1-py3-none-any.whl", wheel_directory)
    return "orchestra_cluster-1-py3-none-any.whl"
"""
# The project's own fetcher, whose registry is a file.
FETCHER = """
from pathlib import Path
if not Path("registry").exists():
    raise SystemExit("no registry")
folder = Path("orchestra/features/dashboard/page/vendor")
folder.mkdir(parents=True, exist_ok=True)
(folder / "contents.txt").touch()
"""


def write_wheel(folder: Path, name: str, files: dict[str, str], *metadata: str, version: int = 1) -> None:
    info = f"{name}-{version}.dist-info"
    with zipfile.ZipFile(folder / f"{name}-{version}-py3-none-any.whl", "w") as wheel:
        headers = ["Metadata-Version: 2.1", f"Name: {name}", f"Version: {version}", *metadata]
        wheel.writestr(f"{info}/METADATA", "\n".join(headers))
        wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr(f"{info}/RECORD", "")
        for path, text in files.items():
            wheel.writestr(path, text)


def make_checkout(checkout: Path) -> None:
    """Writes a project that requires `library`, and `tool` for developers."""
    for path in (
        "setup.py",
        "agents/orchestra_agent/__init__.py",
        "scripts/generators/protoc.py",
        "scripts/dashboard/tools/package-lock.json",
        "protos/orchestra/pb/a.proto",
        "orchestra/pb/api_v1_pb2.py",
        "orchestra/locked/restic.txt",
    ):
        (checkout / path).parent.mkdir(parents=True, exist_ok=True)
        (checkout / path).touch()
    (checkout / "orchestra/locked/libraries.txt").write_text("library==1\nurllib3==1\n")
    (checkout / "pyproject.toml").write_text(PYPROJECT)
    (checkout / "backend.py").write_text(BACKEND)
    (checkout / "scripts/generators/page_libraries.py").write_text(FETCHER)
    for script in ("setup", "up"):
        shutil.copy(ROOT / "scripts" / script, checkout / "scripts")
    files = {
        "orchestra/features/backups/hosts/provider.py": "",
        "command.py": "import library, sys\ndef main(): print(*sys.argv[1:])",
        "__editable__.orchestra_cluster-1.pth": "",
        "orchestra_cluster-1.dist-info/entry_points.txt": "[console_scripts]\norchestra = command:main",
    }
    requirements = "Provides-Extra: dev", "Requires-Dist: library", 'Requires-Dist: tool; extra == "dev"'
    write_wheel(checkout, "orchestra_cluster", files, *requirements)


def test_up_installs_the_product_and_setup_adds_the_tools(tmp_path: Path) -> None:
    """This is one test because making a virtual environment takes seconds."""
    checkout = tmp_path / "checkout"
    make_checkout(checkout)
    index = tmp_path / "index"
    index.mkdir()
    environment = {**os.environ, "PYTHON": sys.executable, "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(index)}

    def run(script: str, *words: str) -> subprocess.CompletedProcess[str]:
        command = [checkout / "scripts" / script, *words]
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    def has_tool() -> bool:
        return any(checkout.glob(".venv/lib/*/site-packages/tool.py"))

    assert run("setup", "--nonsense").returncode == 2

    # A package is missing: pip's error is shown, and the next start tries again.
    failed = run("up")
    assert (failed.returncode, failed.stdout) == (1, "")
    assert "No matching distribution found for library" in failed.stderr

    write_wheel(index, "library", {"library.py": ""})
    write_wheel(index, "library", {"library.py": ""}, version=2)
    write_wheel(index, "tool", {"tool.py": ""})
    write_wheel(index, "urllib3", {"urllib3.py": ""})
    first = run("up", "-v")
    assert (first.returncode, first.stdout) == (0, "up -v\n"), first.stderr
    assert "  fetching library\n" in first.stderr
    assert not has_tool()
    assert os.access(checkout / ".venv/bin/restic", os.X_OK)

    # Without the dashboard's libraries the rest works, and each start tries only them again.
    fetching = "orchestra: fetching the dashboard's libraries\n"
    assert f"{fetching}no registry\n" in first.stderr
    again = run("up")
    assert (again.stdout, again.stderr) == ("up\n", f"{fetching}no registry\n")
    (checkout / "registry").touch()
    assert run("up").stderr == fetching
    assert run("up").stderr == ""

    command = checkout / ".venv/bin/orchestra"
    installed_at = command.stat().st_mtime_ns
    extended = run("setup")
    assert extended.returncode == 0, extended.stderr
    assert has_tool()
    assert command.stat().st_mtime_ns == installed_at
    assert [each.name for each in checkout.glob(".venv/lib/*/*/library-*")] == ["library-1.dist-info"]
    assert (run("setup").stderr, run("up").stderr) == ("", "")

    # After a change the product is installed again. The tools stay, and their own update is still due.
    (checkout / "setup.py").write_text("# changed")
    assert "  unpacking\n" in run("up").stderr
    assert has_tool()
    assert "adding the developer tools" in run("setup").stderr

    # The environment of another Python than the named one is replaced.
    python = checkout / ".venv/bin/python"
    python.unlink()
    python.write_text("#!/bin/sh\necho Python 3.99 in /elsewhere")
    python.chmod(0o755)
    replaced = run("up")
    assert replaced.stdout == "up\n", replaced.stderr
    assert "replacing .venv, which is for Python 3.99 in /elsewhere" in replaced.stderr
    assert not has_tool()
    assert run("up").stderr == ""


@pytest.mark.parametrize("python", ["/no such/python3", "false", "true"])
def test_a_named_python_that_is_unusable_is_an_error(tmp_path: Path, python: str) -> None:
    make_checkout(tmp_path)
    environment = {**os.environ, "PYTHON": python, "PIP_NO_INDEX": "1"}
    done = subprocess.run(
        [tmp_path / "scripts/up"], env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 1
    assert f"PYTHON={python} is not Python 3.11 or newer" in done.stderr
    assert not (tmp_path / ".venv").exists()
