"""Which machines may be open to the internet although they have private addresses."""

import pytest

from orchestra.aio.rpc.arrival import Arrival
from orchestra.features.mesh.control.assigner import address_to_try
from orchestra.features.mesh.control.placement import observe, updated, write_location
from orchestra.objects.exposure.nodes import PublicAddress, public_address_of
from orchestra.pb import core
from tests.unit.features.mesh.control.machines import HOME, VM, uplink


@pytest.mark.parametrize(
    ("interface", "source", "destination", "expected"),
    [
        ("172.31.0.5/20", HOME, VM, HOME),
        # On the machine of a master that advertises a public address.
        ("10.0.0.4/24", "10.0.0.4", "10.0.0.4", VM),
        ("10.0.0.5/24", "10.0.0.5", "10.0.0.4", ""),
        ("192.168.1.3/24", HOME, VM, ""),
        (f"{HOME}/24", HOME, VM, ""),
        ("127.0.0.1/32", "127.0.0.1", "127.0.0.1", ""),
    ],
)
def test_the_leader_tries_only_the_address_of_what_may_be_a_vm(interface, source, destination, expected):
    arrival = Arrival(source, destination)
    assert address_to_try(observe(uplink(interface), arrival, [VM], None), arrival) == expected


def test_a_vm_in_a_cloud_is_public_and_stays_so():
    link, node = uplink("192.168.0.4/24"), core.Node()
    plain = observe(link, Arrival(HOME, VM), [VM], None)
    write_location(node, plain, adds_label=False)
    assert public_address_of(node) is PublicAddress.NONE
    link.is_in_cloud = True
    write_location(node, updated(observe(link, Arrival(HOME, VM), [VM], None), plain), adds_label=False)
    assert public_address_of(node) is PublicAddress.NAT
