"""What tests of the second tier need of the machine. A test that lacks it is left out, and the run says why.

`./scripts/test` installs the missing programs of the selected tests. In CI, a run that leaves out a test fails.
"""

import os
import re

import pytest

from scripts.installer.programs import is_available, is_installable

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="these tests need root")


def needs(*programs: str) -> pytest.MarkDecorator:
    """Returns a mark for tests that run these programs."""
    return pytest.mark.needs(*programs)


# Only root's agents make a pod network, and tests look at it with the same programs.
needs_pod_network = needs("ip", "nft") if os.geteuid() == 0 else needs_root
# For the routers of `scripts/site_network`, and the mesh between its sites.
needs_sites = needs("ip", "nft", "conntrack", "wireguard-go") if os.geteuid() == 0 else needs_root


def require(*programs: str) -> None:
    """Leaves out the running test unless these programs are installed. Fixtures and helpers call it."""
    missing = [name for name in programs if not is_available(name)]
    if unknown := [name for name in missing if not is_installable(name)]:
        pytest.skip(f"{unknown[0]} is missing")
    if missing:
        pytest.skip(f"programs are missing (./scripts/install {' '.join(missing)})")


def programs_named_in(reason: str) -> list[str]:
    """Returns the programs to install, if `reason` is why `require` has left out a test."""
    found = re.fullmatch(r"programs are missing \(\./scripts/install (.*)\)", reason)
    return found[1].split() if found else []
