"""The node's address, on a network made by the test."""

import asyncio
import contextlib
import subprocess
import threading
from collections.abc import Awaitable, Callable

import pytest

from orchestra.hosts.doctor.script import FACTS_SCRIPT
from orchestra_agent.node import address as address_module
from orchestra_agent.node.address import LOOPBACK, NodeAddress, is_assigned, source_address
from orchestra_agent.node.uplink import describe
from orchestra_agent.runtime.spawner.linux import syscalls
from tests.needs import needs, needs_root
from tests.waiting import DEADLINE_SECONDS

pytestmark = [needs_root, needs("ip")]
_CLONE_NEWNET = 0x40000000
MASTERS = ("10.0.0.1:7070",)


def ip(words: str) -> None:
    subprocess.run(["ip", *words.split()], check=True)


def apart(work: Callable[[], Awaitable[None]]) -> None:
    """Runs this in a thread whose network is a new one, with an interface `e` that has no address."""
    failures: list[BaseException] = []

    def main() -> None:
        try:
            syscalls.unshare(_CLONE_NEWNET)
            for words in (
                "link set lo up",
                "link add e type veth peer name f",
                "link set f up",
                "link set e up",
            ):
                ip(words)
            asyncio.run(asyncio.wait_for(work(), DEADLINE_SECONDS))
        except BaseException as error:  # noqa: BLE001 - it belongs to the test
            failures.append(error)

    thread = threading.Thread(target=main)
    thread.start()
    thread.join()
    if failures:
        raise failures[0]


def test_address_is_the_source_towards_the_masters() -> None:
    async def work() -> None:
        assert source_address(MASTERS) == ""
        ip("address add 10.0.0.2/24 dev e")
        ip("address add fd00::2/64 dev e nodad")
        assert source_address(MASTERS) == "10.0.0.2"
        assert source_address(["[fd00::1]:7070"]) == "fd00::2"
        assert source_address(["192.168.9.9:7070", *MASTERS]) == "10.0.0.2"
        assert source_address(["127.0.0.1:7070"]) == LOOPBACK

    apart(work)


def test_new_address_is_used_at_once() -> None:
    async def work() -> None:
        ip("address add 10.0.0.2/24 dev e")
        address = NodeAddress("", MASTERS)
        await address.find()
        assert address.value == "10.0.0.2"
        changes = address.changes()
        change = asyncio.ensure_future(anext(changes))
        await asyncio.sleep(0)
        ip("address del 10.0.0.2/24 dev e")
        assert await change == "10.0.0.2"
        # Programs listen on the old address, so it stays until there is a new one.
        assert (address.value, address.assigned.is_set()) == ("10.0.0.2", False)
        change = asyncio.ensure_future(anext(changes))
        await asyncio.sleep(0)
        ip("address add 10.0.0.3/24 dev e")
        assert await change == "10.0.0.2"
        assert (address.value, address.assigned.is_set()) == ("10.0.0.3", True)
        await changes.aclose()

    apart(work)


def test_configured_address_is_awaited() -> None:
    async def work() -> None:
        ip("address add 10.0.0.2/24 dev e")
        address = NodeAddress("10.0.0.9", MASTERS)
        await address.find()
        assert (address.value, address.assigned.is_set()) == ("10.0.0.9", False)
        changes = address.changes()
        change = asyncio.ensure_future(anext(changes))
        await asyncio.sleep(0)
        ip("address add 10.0.0.9/24 dev e")
        await change
        assert (address.value, address.assigned.is_set()) == ("10.0.0.9", True)
        await changes.aclose()

    apart(work)


def test_former_address_is_kept_without_dns() -> None:
    async def work() -> None:
        ip("address add 10.0.0.2/24 dev e")
        address = NodeAddress("", ["no-such-master.invalid:7070"], "10.0.0.2")
        await address.find()
        assert (address.value, address.assigned.is_set()) == ("10.0.0.2", True)

    apart(work)


def test_is_assigned() -> None:
    assert is_assigned(LOOPBACK)
    assert is_assigned("0.0.0.0")
    assert not is_assigned("192.0.2.7")


async def test_loopback_is_kept_until_there_is_a_route(monkeypatch: pytest.MonkeyPatch) -> None:
    # One result for each poll. The first poll is that of `find`, and the second falls back to the loopback.
    sources = ["", "", "", "", "10.0.0.2"]
    monkeypatch.setattr(
        address_module, "source_address", lambda _, registered: sources.pop(0) if sources else ""
    )
    monkeypatch.setattr(address_module, "is_assigned", lambda address: address == LOOPBACK)
    monkeypatch.setattr(address_module, "_address_changes", contextlib.nullcontext)
    for name in ("_POLL_S", "_LOOPBACK_AFTER_S", "_BATCH_WAIT_S"):
        monkeypatch.setattr(address_module, name, 0)
    address = NodeAddress("", MASTERS)
    await address.find()
    async with asyncio.timeout(DEADLINE_SECONDS), contextlib.aclosing(address.changes()) as changes:
        # A node that loses a real address does not go back to the loopback.
        for expected in ((LOOPBACK, True), ("10.0.0.2", True), ("10.0.0.2", False)):
            await anext(changes)
            assert (address.value, address.assigned.is_set()) == expected


# The routing of each VPN's device `vpn`, which has the address 100.64.0.2/32, as `ip` commands.
_FULL_TUNNELS = {
    "wg-quick": (
        "route add default dev vpn table 51820",
        "rule add not fwmark 51820 table 51820",
        "rule add table main suppress_prefixlength 0",
    ),
    "tailscale-exit-node": (
        "route add default dev vpn table 52",
        "route add 192.168.1.0/24 dev vpn table 52",
        "rule add priority 5210 fwmark 0x80000/0xff0000 table main",
        "rule add priority 5270 table 52",
    ),
    "openvpn-def1": ("route add 0.0.0.0/1 dev vpn", "route add 128.0.0.0/1 dev vpn"),
    "openvpn": ("route add 203.0.113.9 via 192.168.1.1", "route replace default dev vpn"),
}


def machine_facts() -> list[str]:
    """Returns the lines of the script with which `install` and `fleet` examine a machine."""
    words = ["sh", "-c", FACTS_SCRIPT, "sh", ""]
    return subprocess.run(words, capture_output=True, text=True, check=False).stdout.splitlines()


def make_home_network() -> None:
    """Makes the machine 192.168.1.11, with a router, and with a VPN's device that has no routes yet."""
    ip("address add 192.168.1.11/24 dev e")
    ip("route add default via 192.168.1.1")
    ip("neighbour add 192.168.1.1 lladdr 02:00:00:00:00:01 dev e")
    ip("tuntap add vpn mode tun")
    ip("address add 100.64.0.2/32 dev vpn")
    ip("link set vpn up")


@pytest.mark.parametrize("routing", _FULL_TUNNELS.values(), ids=_FULL_TUNNELS)
def test_a_full_tunnel_counts_only_for_masters_that_are_behind_it(routing: tuple[str, ...]) -> None:
    async def work() -> None:
        make_home_network()
        before = describe("192.168.1.11")
        assert (len(before.router_mac), before.has_full_tunnel) == (6, False)
        for words in routing:
            ip(words)
        before.has_full_tunnel = True
        assert describe("192.168.1.11") == before
        assert source_address(["198.51.100.1:7070"]) == "192.168.1.11"
        assert source_address(["192.168.1.12:7070"]) == "192.168.1.11"
        facts = machine_facts()
        assert next(each for each in facts if each.startswith("address ")) == "address 192.168.1.11"
        assert "router_mac 02:00:00:00:00:01" in facts

        # Only the VPN leads to a private address, unless the machine is in the mesh with its own address.
        assert source_address(["10.0.0.1:7070"]) == "100.64.0.2"
        assert source_address(["10.0.0.1:7070"], registered="100.64.0.2") == "100.64.0.2"
        assert source_address(["10.0.0.1:7070"], registered="192.168.1.11") == "192.168.1.11"
        assert not describe("100.64.0.2").has_full_tunnel
        ip("route add 100.64.0.1 dev vpn")
        assert source_address(["100.64.0.1:7070"], registered="192.168.1.11") == "100.64.0.2"

    apart(work)


def test_a_vpn_with_a_route_to_the_masters_gives_the_node_its_address() -> None:
    async def work() -> None:
        make_home_network()
        for master in ("100.64.0.1", "198.51.100.1"):
            ip(f"route add {master} dev vpn")
            assert source_address([f"{master}:7070"], registered="192.168.1.11") == "100.64.0.2"

    apart(work)


def test_a_member_of_the_mesh_needs_no_route_to_the_masters() -> None:
    async def work() -> None:
        ip("address add 2001:db8:1::2/64 dev e nodad")
        ip("route add ::/0 via 2001:db8:1::1")
        for registered, expected in (
            ("", LOOPBACK),
            ("10.0.0.2", LOOPBACK),
            ("2001:db8:9::2", "2001:db8:1::2"),
        ):
            address = NodeAddress("", MASTERS, registered=registered)
            await address.find()
            assert address.value == expected

        # A VPN that gives such a machine IPv4 does not change that.
        for words in (
            "tuntap add vpn mode tun",
            "address add 172.16.0.2/32 dev vpn",
            "link set vpn up",
            "route add default dev vpn",
        ):
            ip(words)
        await address.find()
        assert address.value == "2001:db8:1::2"
        assert source_address(["198.51.100.1:7070"]) == "172.16.0.2"

    apart(work)


def test_a_machine_behind_nat_takes_ipv4_although_it_reaches_another_site_over_ipv6() -> None:
    async def found(master: str = "[2001:db8:9::2]:7070", former: str = "", registered: str = "") -> str:
        address = NodeAddress("", [master], former, registered=registered, can_use_mesh=True)
        await address.find()
        return address.value if address.assigned.is_set() else ""

    async def work() -> None:
        ip("address add 2001:db8:1::11/64 dev e nodad")
        ip("route add ::/0 via 2001:db8:1::1")
        assert await found() == "2001:db8:1::11"
        # It waits for DHCP after a boot.
        assert await found(registered="192.168.1.11") == ""
        make_home_network()
        assert await found() == "192.168.1.11"
        assert await found(former="2001:db8:5::11") == "2001:db8:1::11"
        for at_this_site in ("[2001:db8:1::2]:7070", "[fd00::2]:7070"):
            assert await found(at_this_site) == "2001:db8:1::11"

        # Without a mesh, all nodes need one IP family.
        address = NodeAddress("", ["[2001:db8:9::2]:7070"], can_use_mesh=True)
        await address.find()
        assert address.second_address == "2001:db8:1::11"
        address.require_masters_family()
        await address.find()
        assert (address.value, address.second_address) == ("2001:db8:1::11", "")

    apart(work)
