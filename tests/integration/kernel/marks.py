"""The marks of the tests that run on User-Mode Linux."""

import pytest

from scripts.installer.programs import DEBIAN
from tests.needs import needs, needs_root

# One batch runs them in turn, since each keeps a core busy. The first run builds the machines' disks.
ON_KERNEL = [
    needs_root,
    needs("kernel", *DEBIAN["vm"]),
    pytest.mark.batch("kernel"),
    pytest.mark.online,
    pytest.mark.timeout(1800),
]
