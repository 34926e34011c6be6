"""The mesh's routing rules and marks beside those of other programs."""

import pytest

from orchestra_agent.features.chaos.packets import HOLDER_MARK
from orchestra_agent.features.mesh import other_vpns
from orchestra_agent.features.mesh.routes import TRANSIT_MARK, first_priority
from orchestra_agent.features.vpn.table import CHECKED_MARK


@pytest.mark.parametrize(
    ("taken", "first"),
    [
        pytest.param([], 32690, id="alone"),
        pytest.param([32764, 32765], 32690, id="wg-quick was first"),
        pytest.param([32688, 32689], 32670, id="wg-quick came later"),
        pytest.param([5270], 5260, id="Tailscale"),
        pytest.param([110], 90, id="the block of the VPN's gateway is left out"),
        pytest.param([1, 5270], 5260, id="a rule that leaves no room"),
    ],
)
def test_the_rules_precede_those_of_other_vpns(taken, first):
    assert first_priority([0, *taken, 32766, 32767]) == first


def test_no_mark_of_ours_is_taken_for_another_programs():
    tailscale = other_vpns.TAILSCALE_MARK.mask
    ours = HOLDER_MARK | CHECKED_MARK | TRANSIT_MARK
    assert ours.bit_count() == 3
    assert not ours & tailscale
    # These two are tested as bits. wg-quick takes the next free number for each further tunnel.
    assert not any(mark & (CHECKED_MARK | TRANSIT_MARK) for mark in range(51820, 51840))
