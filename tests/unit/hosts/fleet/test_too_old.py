"""Which installed hosts a fleet command refuses."""

import io

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.plans import Installation
from orchestra.hosts.fleet.progress import FleetProgress
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.fleet.too_old import FLEET_STEPS, refuse_old_hosts

AGENT = {"agent": {"name": "pi1"}}


def host_with(installed: Installation) -> RemoteHost:
    return RemoteHost(InventoryHost("pi1"), None, FleetProgress(io.StringIO()), 1, installed=installed)


@pytest.mark.parametrize(
    "installed",
    [
        Installation(),
        Installation("0.7.0.dev0-abc.def", "", AGENT),
        Installation("0.10.0-abc", "0.7.0.dev0-abc", AGENT),
        # Only a copy is left of a first attempt, and it is replaced.
        Installation("0.6.0.dev0-abc"),
    ],
)
def test_the_last_release_and_later_ones_pass(installed):
    refuse_old_hosts([host_with(installed)])


@pytest.mark.parametrize(("release", "fallback"), [("0.6.0.dev0-abc", ""), ("0.7.0.dev0-a", "0.6.0.dev0-b")])
def test_an_earlier_release_is_refused_with_the_commands_that_upgrade_it(release, fallback):
    with pytest.raises(OrchestraError, match=r"pi1 runs Orchestra 0\.6\.0\.dev0, but") as refusal:
        refuse_old_hosts([host_with(Installation()), host_with(Installation(release, fallback, AGENT))])
    assert [line.strip() for line in str(refusal.value).splitlines()[-3:]] == list(FLEET_STEPS)
