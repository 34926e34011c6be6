"""Runs tests on an installation of the last commit, in an environment that cannot import the checkout."""

import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Sequence
from pathlib import Path

from scripts.installer.programs import ROOT


def _install(source: str, folder: Path) -> Path:
    """Installs from a "wheel" or from "git" into a new virtual environment, and returns its Python."""
    commit = subprocess.check_output(["git", "rev-parse", "HEAD"], cwd=ROOT, text=True).strip()
    requirement = f"git+{ROOT.as_uri()}@{commit}"
    pip = sys.executable, "-m", "pip", "--disable-pip-version-check"
    # pip would keep the wheel of a commit, even one that was built without the dashboard.
    options = "--quiet", "--no-deps", "--no-cache-dir"
    if source == "wheel":
        subprocess.run([*pip, "wheel", *options, f"--wheel-dir={folder}", requirement], check=True)
        (requirement,) = map(str, folder.glob("*.whl"))
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder / ".venv"], check=True)
    python = folder / ".venv/bin/python"
    subprocess.run([*pip, f"--python={python}", "install", *options, requirement], check=True)
    # The libraries come from this environment. Python does not follow the .pth files there to the checkout.
    (packages,) = folder.glob(".venv/lib/*/site-packages")
    (packages / "libraries.pth").write_text(sysconfig.get_path("purelib"))
    return python


def run_tests(source: str, arguments: Sequence[str]) -> int:
    """Runs pytest with these arguments on a new installation. Returns its exit code."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        # Some tests run programs as other users.
        folder.chmod(0o755)
        python = _install(source, folder)
        for each in ("examples", "scripts", "tests"):
            shutil.copytree(ROOT / each, folder / each)
        shutil.copy(ROOT / "pyproject.toml", folder)
        environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
        # These tests are about the checkout.
        command = (
            python,
            "-m",
            "pytest",
            "--ignore=tests/integration/features/dashboard/test_page_code.py",
            *arguments,
        )
        return subprocess.run(command, cwd=folder, env=environment, check=False).returncode
