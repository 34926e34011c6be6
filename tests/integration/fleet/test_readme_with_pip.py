"""Runs every command of README.md in a fresh checkout on three machines, as root and as an ordinary user.

The commands run as they stand, with one exception: `./scripts/test` cannot run the whole suite from within the
suite, so it gets an argument that selects one file of tests. The machines have no way out of their network. So
pip finds its packages in a directory that is downloaded first, and a mirror serves stand-ins for the images.
"""

import asyncio
import subprocess
import sys
import tarfile
import tomllib
from importlib.metadata import requires
from pathlib import Path

import pytest

from orchestra_agent.network.kernel import netns
from scripts.generators import page_libraries
from tests.integration.fleet.laptop import ROOT
from tests.integration.fleet.machines import Machines
from tests.integration.fleet.readme import TEST, Reader, follow, stand_in_images
from tests.needs import needs, needs_pod_network

pytestmark = [
    needs_pod_network,
    needs("haproxy", "curl"),
    pytest.mark.online,
    pytest.mark.exhaustive,
    pytest.mark.timeout(3000),
]

PIP_CONFIG = "[global]\nno-index = true\nfind-links = /var/tmp/wheels\n"


@pytest.fixture(scope="module")
def downloads(tmp_path_factory) -> Path:
    """Returns a directory with `wheels`, `pip.conf`, and the files of a fresh checkout as `checkout.tar`."""
    folder = tmp_path_factory.mktemp("downloads")
    (folder / "pip.conf").write_text(PIP_CONFIG)
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    # setup.py adds the packages that the generated code needs, so only the installed metadata lists them all.
    installed = [line.removesuffix('; extra == "dev"') for line in requires("orchestra-cluster")]
    # The machines' Python is the distribution's. The two lists may need different versions of one package.
    pip = [sys.executable, "-m", "pip", "--python=/usr/bin/python3", "download", "--quiet", "--dest=wheels"]
    for requirements in (settings["build-system"]["requires"], ["pip", *installed]):
        subprocess.run([*pip, *requirements], cwd=folder, check=True)
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.run(listing, cwd=ROOT, capture_output=True, text=True, check=True).stdout.split("\0")
    with tarfile.open(folder / "checkout.tar", "w") as archive:
        for name in names:
            if (ROOT / name).is_file():
                archive.add(ROOT / name, name)
        # The machines do not reach npm's registry either.
        archive.add(ROOT / page_libraries.FOLDER, page_libraries.FOLDER)
    return folder


@pytest.mark.parametrize("user", ["pi", "root"])
def test_every_command_of_the_readme(downloads, tmp_path, user):
    # A file that is marked `online` gets no network namespace from the test runner.
    with netns.entered(None), Machines(tmp_path, 3) as machines:
        reader = Reader(machines, user)
        reader.give_ssh_key()
        reader.terminal.root(
            f"cd {downloads} && install -m 644 pip.conf /etc && cp -r wheels /var/tmp && "
            f"mkdir {reader.checkout} && tar -xf checkout.tar -C {reader.checkout} && "
            f"chown -R {user} {reader.checkout} /var/tmp/wheels"
        )
        with stand_in_images(reader, tmp_path):
            asyncio.run(follow(reader, {TEST: f"{TEST} tests/unit/cli/test_first_steps.py"}))
