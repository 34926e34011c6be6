"""What every released version left in tests/testdata/released: a folder for each."""

import subprocess
from pathlib import Path

import pytest

from tests.released.versions import RELEASED


@pytest.fixture(params=sorted(folder.name for folder in RELEASED.iterdir() if folder.is_dir()))
def release(request: pytest.FixtureRequest) -> Path:
    """The folder of one released version."""
    return RELEASED / str(request.param)


@pytest.fixture
def masters(release: Path, tmp_path: Path) -> dict[str, Path]:
    """The data directories of its three masters, by name."""
    unpack(release / "masters.tar.gz", tmp_path)
    return {name: tmp_path / name for name in ("m1", "m2", "m3")}


def unpack(archive: Path, to: Path) -> None:
    """Puts an archive's files there, with their modes."""
    to.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-xf", archive, "-C", to], check=True)
