"""The cheap rows of `./scripts/systems`, on systems that boot their real systemd."""

import pytest

from scripts.installer.programs import DEBIAN
from scripts.system_matrix.rows import ROWS
from scripts.system_matrix.running import run_row
from scripts.virtual.supplies import build_wheel
from tests.needs import needs, needs_root

pytestmark = [needs_root, needs(*DEBIAN["systems"]), pytest.mark.online, pytest.mark.timeout(1800)]


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    return build_wheel(tmp_path_factory.mktemp("wheel"))


# CI installs and reboots in `kernel/test_machines.py`, and runs firewalld in `network/test_firewalld.py`.
@pytest.mark.exhaustive
@pytest.mark.parametrize("row", ["firewalld", "container"])
def test_a_project_is_served_from_the_installation_over_a_reboot_and_nothing_is_left(row, wheel, tmp_path):
    assert run_row(ROWS[row], wheel, tmp_path), (tmp_path / "cluster").read_text()
