"""Which releases run beside this one."""

import pytest

import orchestra
from orchestra.base.versions import REPORTED_VERSION, is_too_old, too_old_message


@pytest.mark.parametrize("version", ["v0.3.0", "v1.34.3+orchestra.0.5.0.dev0", "0.6.0.dev0", "0.6.9"])
def test_earlier_releases_are_too_old(version: str) -> None:
    assert is_too_old(version)


@pytest.mark.parametrize(
    "version", ["0.7.0.dev0", "v1.37.2+orchestra.0.7.0.dev0", REPORTED_VERSION, "0.10.0", "simulated", ""]
)
def test_the_last_release_and_later_ones_are_not(version: str) -> None:
    assert not is_too_old(version)


def test_the_refusal_names_the_peer_and_both_ways_out() -> None:
    assert too_old_message('the agent of node "a"', "v1.34.3+orchestra.0.6.0.dev0") == (
        f'the agent of node "a" runs Orchestra 0.6.0.dev0, but {orchestra.__version__} runs only beside '
        "0.7.0 or later: upgrade through each release in between, or stop the whole cluster and start it on "
        "the new release (see docs/how-to/upgrading.md#older-releases)"
    )
