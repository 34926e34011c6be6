"""Answers ARP and NDP on one Ethernet interface (*link*), for this node's LoadBalancer addresses.

A *speaker*, as MetalLB calls it, runs on each link that has such addresses, and drives that link's
`Election`.

The speaker has a thread of its own, so that it keeps advertising while the event loop is busy.
Otherwise another node would take over this node's addresses, and so break the clients' connections. That
would be needless, because the kernel forwards their packets without the agent.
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
from hashlib import blake2b
from typing import Final, NamedTuple

from orchestra.base.units import NS_PER_MS
from orchestra.linux import arp_ndp
from orchestra.linux.rtnetlink import Link
from orchestra_agent.features.load_balancers.blocks import (
    Blocks,
    add,
    addresses_in,
    blocks_of,
    contains,
    difference,
    intersection,
)
from orchestra_agent.features.load_balancers.election import Election
from orchestra_agent.features.load_balancers.link_sockets import LinkSockets

# At most this many announcements are sent each millisecond, because receivers drop longer bursts.
_BURST: Final = 16
# The least time between two updates of `status`. The thread does not wake up just for an update.
_REPORT_MS: Final = 400
# An address is reported as unheld only if it had no holder at this many updates in a row, which take several
# seconds. A new Service's pods need a moment to start.
_UNHELD_SAMPLES: Final = 10


class SpeakerStatus(NamedTuple):
    """The addresses that this node holds, and those that no node does."""

    held: Blocks
    unheld: Blocks


class Speaker:
    """The speaker of one link. Its thread starts as soon as the object is created.

    `changed` is called on the event loop when `status` or `error` has changed. `alarm` is called there when
    another node that holds addresses seems to be down, so that the agent checks at once which nodes it can
    still reach. Raises: OSError.
    """

    def __init__(
        self, link: Link, identity: bytes, changed: Callable[[], None], alarm: Callable[[], None]
    ) -> None:
        self.status = SpeakerStatus({}, {})
        # The exception that has ended the thread, if one has.
        self.error: Exception | None = None
        self._mac = link.mac
        self._changed = changed
        self._alarm = alarm
        self._loop = asyncio.get_running_loop()
        self._ended = asyncio.Event()
        # The addresses of all Services on this link, and the subset for which this node is a candidate. Only
        # the event loop uses these two.
        self._known: Blocks = {}
        self._wanted: Blocks = {}
        # The copies of (known, wanted) that the thread reads, or None to end the thread. The value is
        # replaced, never changed in place, so it needs no lock.
        self._committed: tuple[Blocks, Blocks] | None = ({}, {})
        self._sockets = LinkSockets(link)
        # An eventfd that wakes the thread after `_committed` has changed.
        self._wake = os.eventfd(0, os.EFD_CLOEXEC)
        self._hands_over = True
        # Only the thread uses the remaining fields. Two of a node's links may lead to the same network.
        self._election = Election(int.from_bytes(blake2b(identity + link.mac, digest_size=8).digest()))
        # The addresses that still have to be announced.
        self._unannounced: Blocks = {}
        # The addresses without a holder, at each of the last updates of `status`.
        self._unheld: deque[Blocks] = deque([{}], maxlen=_UNHELD_SAMPLES)
        # The interface's count of received packets at the last step.
        self._packets_received = 0
        threading.Thread(target=self._run, name=f"speaker {link.name}", daemon=True).start()

    @property
    def is_idle(self) -> bool:
        """Whether no Service has an address on this link."""
        return not self._known

    def set(self, address: bytes, *, known: bool, wanted: bool) -> None:
        """Changes the state of one address, which takes effect at the next `commit`.

        `known` means that a Service has the address. `wanted` means that this node can serve all Services
        with that address, and so is a candidate to hold it.
        """
        prefix = address[:-1]
        bit = 1 << address[-1]
        for blocks, is_member in ((self._known, known), (self._wanted, wanted)):
            bits = blocks.pop(prefix, 0)
            add(blocks, prefix, bits | bit if is_member else bits & ~bit)

    def commit(self) -> None:
        """Puts the changes into effect. Raises: OSError."""
        if self._committed != (self._known, self._wanted):
            # This joins the multicast groups to which the NDP queries for these addresses are sent.
            self._sockets.listen_for(self._known)
            self._committed = (dict(self._known), dict(self._wanted))
            os.eventfd_write(self._wake, 1)

    async def close(self, *, hands_over: bool) -> None:
        """Ends the thread and closes its sockets. `hands_over` passes the addresses to other nodes first."""
        self._hands_over = hands_over
        self._committed = None
        os.eventfd_write(self._wake, 1)
        await self._ended.wait()
        os.close(self._wake)
        await asyncio.to_thread(self._sockets.close)

    # -- the thread ------------------------------------------------------------------------------

    def _run(self) -> None:
        try:
            self._run_election()
            if self._hands_over:
                # Advertise that this node holds nothing, so that another node takes over at once.
                self._election.set_wanted({})
                self._step()
        except Exception as error:  # noqa: BLE001 - the announcer reports it, and starts another speaker
            self.error = error
            self._loop.call_soon_threadsafe(self._changed)
        self._loop.call_soon_threadsafe(self._ended.set)

    def _run_election(self) -> None:
        election = self._election
        poll = select.poll()
        for reader in (self._wake, *(each.fileno() for each in self._sockets.readers)):
            poll.register(reader, select.POLLIN)
        known: Blocks = {}
        before = reported_at = time.monotonic_ns() // NS_PER_MS
        while True:
            timeout_ms = 1 if self._unannounced else election.wait_ms()
            ready = dict(poll.poll(timeout_ms))
            now = time.monotonic_ns() // NS_PER_MS
            election.elapse(now - before)
            before = now
            if self._wake in ready:
                os.eventfd_read(self._wake)
                committed = self._committed
                if committed is None:
                    return
                known, wanted = committed
                election.set_wanted(wanted)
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
        # A sibling's messages arrive over loopback, so they do not prove that the link works.
        for advertisement, is_sibling in self._sockets.advertisements():
            self._election.handle_advertisement(advertisement, is_sibling=is_sibling)
        for query in self._sockets.address_queries():
            if contains(self._election.held, query.target):
                self._sockets.send(arp_ndp.reply_frame(query, self._mac))

    def _step(self) -> None:
        before = self._packets_received
        self._packets_received = self._sockets.packets_received()
        if self._packets_received != before:
            # Any received packet shows the election that this node is not cut off from the link.
            self._election.record_received_packet()
        output = self._election.step()
        for prefix, bits in output.announce.items():
            add(self._unannounced, prefix, bits)
        # Other machines keep the MAC address from the last announcement that they receive. If another agent
        # holds the same address and wins the conflict, it reacts to our advertisement with an announcement.
        # Ours must come before that one, so announce first and advertise afterwards.
        if self._unannounced:
            self._announce_some()
        if output.advertisement is not None:
            self._sockets.advertise(output.advertisement)
        if output.alarm:
            self._loop.call_soon_threadsafe(self._alarm)

    def _announce_some(self) -> None:
        waiting = intersection(self._unannounced, self._election.held)
        burst = list(itertools.islice(addresses_in(waiting), _BURST))
        self._unannounced = difference(waiting, blocks_of(burst))
        for address in burst:
            self._sockets.send(arp_ndp.announcement_frame(address, self._mac))

    def _report(self, known: Blocks) -> None:
        self._unheld.append(self._election.unheld(known))
        status = SpeakerStatus(dict(self._election.held), reduce(intersection, self._unheld))
        if status != self.status:
            self.status = status
            self._loop.call_soon_threadsafe(self._changed)
