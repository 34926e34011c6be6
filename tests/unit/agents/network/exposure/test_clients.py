"""Whether a machine is public, and which clients are strangers to it."""

from ipaddress import ip_address, ip_interface, ip_network

import pytest

from orchestra_agent.network.exposure.clients import Clients, DeviceAddress, describe_machine


def machine(*lines):
    """Each line is "DEVICE ADDRESS/PREFIX [KIND]"."""
    found = []
    for device, text, *kind in map(str.split, lines):
        address = ip_interface(text)
        found.append(DeviceAddress(device, "".join(kind), address.ip, address.network.prefixlen))
    return describe_machine(found)


@pytest.mark.parametrize(
    ("addresses", "public_devices", "local_networks"),
    [
        pytest.param(["eth0 192.168.1.2/24", "docker0 172.17.0.1/16"], "", "", id="at home"),
        pytest.param(
            ["eth0 2001:db8:1::2/64", "wlan0 10.0.0.2/24", "eth0 192.168.1.2/24"],
            "",
            "2001:db8:1::/64",
            id="at home with IPv6",
        ),
        pytest.param(
            ["eth0 203.0.113.5/24", "eth0 2001:db8:1::2/64", "eth1 10.0.0.2/24"],
            "eth0",
            "203.0.113.5/32 2001:db8:1::2/128",
            id="a VM whose subnets have other customers",
        ),
        pytest.param(
            ["eth0 203.0.113.5/24", "eth0 10.10.0.5/16"],
            "eth0",
            "10.10.0.0/16 203.0.113.5/32",
            id="a VM with a private subnet on the same device",
        ),
        pytest.param(
            ["eth0 2001:db8:1::2/64", "eth0 100.64.0.9/32"], "eth0", "2001:db8:1::2/128", id="an IPv6-only VM"
        ),
        pytest.param(
            ["wg0 203.0.113.5/24 wireguard", "clat 192.0.0.1/29", "tun0 2001:db8:1::2/64 tun"],
            "",
            "203.0.113.5/32 2001:db8:1::2/128",
            id="tunnels",
        ),
    ],
)
def test_devices_are_classified_by_their_addresses(addresses, public_devices, local_networks):
    found = machine(*addresses)
    assert " ".join(found.public_devices) == public_devices
    assert " ".join(map(str, found.local_networks)) == local_networks


def test_who_is_a_stranger():
    clients = Clients(
        machine("eth0 192.168.1.2/24", "eth0 2001:db8:1::2/64", "eth1 203.0.113.5/24"),
        trusted=(ip_network("198.51.100.0/25"), ip_network("10.1.0.0/16")),
        cluster=(ip_network("192.0.2.7"),),
    )
    known = ["127.0.0.1", "::1", "10.9.9.9", "100.64.0.1", "fd00::1", "fe80::1", "2001:db8:1::77"]
    known += ["203.0.113.5", "198.51.100.127", "192.0.2.7"]
    strangers = ["203.0.113.6", "198.51.100.128", "192.0.2.8", "172.32.0.1", "2001:db8:2::1"]
    assert [each for each in (*known, *strangers) if clients.is_stranger(ip_address(each))] == strangers
    # nft rejects networks that overlap.
    assert ip_network("10.1.0.0/16") not in clients.networks


def test_only_the_bridges_of_container_engines_count_as_the_machine_itself():
    kinds = {"docker0": "bridge", "br-0123456789ab": "bridge", "br-lan": "bridge", "podman1": "veth"}
    addresses = [DeviceAddress(name, kind, ip_address("172.17.0.1"), 16) for name, kind in kinds.items()]
    assert describe_machine(addresses).container_bridges == ("br-0123456789ab", "docker0")
