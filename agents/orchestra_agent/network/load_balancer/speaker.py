"""Runs the election on one link, and answers ARP and NDP for the addresses that this node holds.

This happens in a thread of its own, so that a busy event loop does not look like a dead node. The kernel goes
on serving an address meanwhile, and a takeover would break the clients' connections for nothing.
"""

import asyncio
import itertools
import os
import select
import threading
import time
from collections import deque
from collections.abc import Callable
from functools import reduce
from typing import Final, NamedTuple

from orchestra.base.units import NS_PER_MS
from orchestra.linux import arp_ndp
from orchestra.linux.rtnetlink import Link
from orchestra_agent.network.load_balancer.blocks import (
    Blocks,
    add,
    addresses_in,
    blocks_of,
    common,
    contains,
    without,
)
from orchestra_agent.network.load_balancer.election import Election
from orchestra_agent.network.load_balancer.link_sockets import LinkSockets

# At most this many announcements are sent each millisecond, because neighbours drop longer bursts.
_BURST: Final = 16
_REPORT_MS: Final = 400
# An address is reported as unheld after about five seconds, because a new Service's pods need a moment.
_UNHELD_SAMPLES: Final = 10


class Standing(NamedTuple):
    """The addresses that this node holds, and those that no node does."""

    held: Blocks
    unheld: Blocks


class Speaker:
    """The thread that speaks for this node on one link. It starts as soon as the object is made.

    `changed` is called on the event loop when `standing` or `error` has changed, and `alarm` when another
    holder seems to be out of reach. Raises: OSError.
    """

    def __init__(self, link: Link, changed: Callable[[], None], alarm: Callable[[], None]) -> None:
        self.standing = Standing({}, {})
        # The exception that has ended the thread, if one has.
        self.error: Exception | None = None
        self._mac = link.mac
        self._changed = changed
        self._alarm = alarm
        self._loop = asyncio.get_running_loop()
        self._ended = asyncio.Event()
        self._known: Blocks = {}
        self._wanted: Blocks = {}
        # The known and the wanted addresses for the thread, or None to end it. The value is replaced, never
        # changed in place.
        self._order: tuple[Blocks, Blocks] | None = ({}, {})
        self._sockets = LinkSockets(link)
        self._wake = os.eventfd(0, os.EFD_CLOEXEC)
        # Only the thread uses these.
        self._election = Election(int.from_bytes(os.urandom(8)))
        self._unannounced: Blocks = {}
        self._unheld: deque[Blocks] = deque([{}], maxlen=_UNHELD_SAMPLES)
        self._packets = 0
        threading.Thread(target=self._run, name=f"speaker {link.name}", daemon=True).start()

    @property
    def is_idle(self) -> bool:
        """Whether it has no address."""
        return not self._known

    def set(self, address: bytes, *, known: bool, wanted: bool) -> None:
        """Changes the state of one address, which takes effect at the next `commit`.

        `known` says that a Service has the address, and `wanted` that this node may hold it.
        """
        prefix = address[:-1]
        bit = 1 << address[-1]
        for blocks, member in ((self._known, known), (self._wanted, wanted)):
            add(blocks, prefix, blocks.pop(prefix, 0) & ~bit | bit * member)

    def commit(self) -> None:
        """Puts the changes into effect. Raises: OSError."""
        if self._order != (self._known, self._wanted):
            self._sockets.listen_for(self._known)
            self._order = (dict(self._known), dict(self._wanted))
            os.eventfd_write(self._wake, 1)

    async def close(self) -> None:
        """Hands the addresses over to other nodes, ends the thread and closes its sockets."""
        self._order = None
        os.eventfd_write(self._wake, 1)
        await self._ended.wait()
        os.close(self._wake)
        await asyncio.to_thread(self._sockets.close)

    # -- the thread ------------------------------------------------------------------------------

    def _run(self) -> None:
        try:
            self._speak()
            self._election.want({})
            self._step()
        except Exception as error:  # noqa: BLE001 - the announcer reports it, and starts another speaker
            self.error = error
            self._loop.call_soon_threadsafe(self._changed)
        self._loop.call_soon_threadsafe(self._ended.set)

    def _speak(self) -> None:
        election = self._election
        poll = select.poll()
        for reader in (self._wake, *(each.fileno() for each in self._sockets.readers)):
            poll.register(reader, select.POLLIN)
        known: Blocks = {}
        before = reported_at = time.monotonic_ns() // NS_PER_MS
        while True:
            ready = dict(poll.poll(1 if self._unannounced else election.wait_ms()))
            now = time.monotonic_ns() // NS_PER_MS
            election.elapse(now - before)
            before = now
            if self._wake in ready:
                os.eventfd_read(self._wake)
                if (order := self._order) is None:
                    return
                known = order[0]
                election.want(order[1])
            if ready:
                self._receive()
            if not election.wait_ms():
                self._step()
            elif self._unannounced:
                self._announce_some()
            if now - reported_at >= _REPORT_MS:
                reported_at = now
                self._report(known)

    def _receive(self) -> None:
        for advertisement, is_sibling in self._sockets.advertisements():
            self._election.hear(advertisement, is_sibling=is_sibling)
        for question in self._sockets.questions():
            if contains(self._election.held, question.target):
                self._sockets.send(arp_ndp.reply_frame(question, self._mac))

    def _step(self) -> None:
        before, self._packets = self._packets, self._sockets.packets_received()
        if self._packets != before:
            self._election.received()
        output = self._election.step()
        for prefix, bits in output.announce.items():
            add(self._unannounced, prefix, bits)
        # The announcements go first: a rival that answers the advertisement then has the last word.
        if self._unannounced:
            self._announce_some()
        if output.advertisement is not None:
            self._sockets.advertise(output.advertisement)
        if output.alarm:
            self._loop.call_soon_threadsafe(self._alarm)

    def _announce_some(self) -> None:
        waiting = common(self._unannounced, self._election.held)
        burst = list(itertools.islice(addresses_in(waiting), _BURST))
        self._unannounced = without(waiting, blocks_of(burst))
        for address in burst:
            self._sockets.send(arp_ndp.announcement_frame(address, self._mac))

    def _report(self, known: Blocks) -> None:
        self._unheld.append(self._election.unheld(known))
        standing = Standing(dict(self._election.held), reduce(common, self._unheld))
        if standing != self.standing:
            self.standing = standing
            self._loop.call_soon_threadsafe(self._changed)
