"""Follows README.md on one machine as an ordinary user, without the steps that take minutes.

The test's own virtual environment takes the place of the two that the README has pip fill. Adding machines and
running the tests are skipped. test_readme_with_pip.py runs every command, as root too, but is exhaustive.
"""

import sys
from pathlib import Path

import pytest

from orchestra.hosts.doctor.local_machine import local_facts
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from scripts.installer.programs import TOOLS
from tests.integration.fleet.laptop import ROOT
from tests.integration.fleet.machines import Machines
from tests.integration.fleet.readme import ADD_MACHINES, INSTALL, TEST, Reader, follow, stand_in_images
from tests.needs import needs, needs_pod_network

pytestmark = [needs_pod_network, needs("haproxy", "curl"), pytest.mark.timeout(1500)]

# Packing a bundle takes seconds, so the installation finds one in the cache that the fleets' tests share.
CACHE = TOOLS / "laptops"


async def test_an_ordinary_user_tries_and_installs_orchestra(tmp_path, monkeypatch):
    monkeypatch.setenv("ORCHESTRA_CONDA_CHANNEL", "file:///nowhere")
    await BundleBuilder(cache=CACHE / "orchestra").for_host(local_facts(MachinePurpose()))
    with Machines(tmp_path, 1) as machines:
        reader = Reader(machines, "pi")
        # The checkout and Python may be below directories that only root may enter. This opens them only in the
        # test machine's overlay.
        parents = {*ROOT.parents, *Path(sys.prefix).parents, *Path(sys.base_prefix).parents}
        closed = [str(each) for each in parents if not each.stat().st_mode & 0o001]
        reader.terminal.root(f"chmod o+x / {' '.join(closed)} && install -d -o pi {reader.checkout}")
        reader.type(f"ln -s {ROOT}/examples . && ln -s {sys.prefix} .venv && mkdir scripts")
        reader.type(f"cp {ROOT}/scripts/up scripts && ln -s /bin/true scripts/setup")
        replacements = {
            INSTALL: f"sudo XDG_CACHE_HOME={CACHE} .venv/bin/orchestra install",
            ADD_MACHINES: None,
            TEST: None,
        }
        with stand_in_images(reader, tmp_path):
            await follow(reader, replacements)
