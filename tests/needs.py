"""What tests of the second tier need of the machine. A test that lacks it is left out, and the run says why.

In CI, a run that leaves out a test fails.
"""

import os

import pytest

from scripts.installer.programs import PINNED, TOOLS, how_to_get, is_installed

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="these tests need root")


def _is_there(program: str) -> bool:
    """A pinned program counts only in its version, whatever else PATH has under its name."""
    if program in PINNED:
        stamp = TOOLS / "conda" / program / "package"
        return stamp.exists() and stamp.read_text() == PINNED[program]
    return is_installed(program)


def _why_not(programs: tuple[str, ...]) -> str:
    missing = [name for name in programs if not _is_there(name)]
    return f"{missing[0]} is missing ({how_to_get(missing[0])})" if missing else ""


def needs(*programs: str) -> pytest.MarkDecorator:
    """Returns a mark for tests that run these programs."""
    why_not = _why_not(programs)
    return pytest.mark.skipif(bool(why_not), reason=why_not)


# Only root's agents make a pod network, and tests look at it with the same programs.
needs_pod_network = needs("ip", "nft") if os.geteuid() == 0 else needs_root
# For the routers of `scripts/site_network`, and the mesh between its sites.
needs_sites = needs("ip", "nft", "conntrack", "wireguard-go") if os.geteuid() == 0 else needs_root


def require(*programs: str) -> None:
    """Leaves out the running test unless these programs are on PATH. Fixtures and helpers call it."""
    if why_not := _why_not(programs):
        pytest.skip(why_not)
