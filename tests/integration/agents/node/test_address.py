"""The node's address, on a network made by the test."""

import asyncio
import contextlib
import subprocess
import threading
from collections.abc import Awaitable, Callable

import pytest

from orchestra_agent.node import address as address_module
from orchestra_agent.node.address import LOOPBACK, NodeAddress, is_assigned, source_address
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
    monkeypatch.setattr(address_module, "source_address", lambda _: sources.pop(0) if sources else "")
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
