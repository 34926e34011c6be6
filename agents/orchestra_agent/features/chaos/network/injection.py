"""Puts the rules of a partition, a delay or packet loss into the kernel. All functions block."""

import contextlib
import errno
import os
import select
import threading
import time
import zlib
from collections import deque
from typing import Final

from orchestra.linux.netlink import NETFILTER, Netlink
from orchestra.pb.faults_v1_pb2 import FaultSpec
from orchestra_agent.features.chaos.network import rules
from orchestra_agent.features.chaos.network.rules import QUEUE_CHAIN
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.netfilter.queues import NetfilterQueue

_NEEDS_QUEUE: Final = (
    "a delay needs a kernel with CONFIG_NETFILTER_NETLINK_QUEUE, and with either CONFIG_NFT_QUEUE or both "
    "CONFIG_NFT_COMPAT and CONFIG_NETFILTER_XT_TARGET_NFQUEUE"
)
# Above the numbers of the queues for scaling to zero.
_FIRST_NUMBER: Final = 0x8000
_OFFSET_LIMIT: Final = 0x4000
# Further packets pass without a delay.
_PACKETS_MAX: Final = 16_384
_PACKETS_PER_READ: Final = 64


class PacketFault:
    """One fault in the network namespace of the thread that calls `apply`. Any thread may call the rest.

    With `seconds`, the kernel ends the effect that long after `apply`. A delay also ends with this process.
    Either way, the table stays until `remove` or `remove_rules`.

    Raises: ValueError for an invalid argument.
    """

    def __init__(self, name: str, spec: FaultSpec, scope: rules.Scope, seconds: float | None) -> None:
        self._name = name
        self._table = rules.table_name(name)
        self._commands = rules.fault_commands(name, spec, scope, seconds)
        self._kernel_options = rules.kernel_options(spec, scope)
        self._delay_seconds = spec.delay_ms / 1000 if spec.kind == FaultSpec.DELAY else None
        self._lock = threading.Lock()
        # The namespace's file descriptor, while the fault is applied.
        self._namespace: int | None = None
        self._queue: _DelayQueue | None = None

    def apply(self) -> None:
        """Starts the fault, in place of any other with its name. Raises: OSError, and then leaves nothing."""
        with self._lock, contextlib.ExitStack() as undo:
            if self._namespace is not None:
                raise OSError(f"the fault {self._name} has been applied already")
            namespace = netns.open_current()
            undo.callback(os.close, namespace)
            self._create_table()
            undo.callback(remove_rules, self._name)
            if self._delay_seconds is not None:
                try:
                    self._queue = _DelayQueue(self._table, self._delay_seconds)
                except OSError as error:
                    raise OSError(f"{_NEEDS_QUEUE} ({error})") from error
            self._namespace = namespace
            undo.pop_all()

    def packets(self) -> int:
        """Returns how many packets the fault has affected so far. Raises: OSError if its rules are gone."""
        with self._lock:
            count = None if self._namespace is None else netns.call_in(self._namespace, self._read_counter)
        if count is None:
            raise OSError(f"the rules of the fault {self._name} are gone")
        return count

    def remove(self) -> None:
        """Ends the fault if it is applied, and releases the delayed packets. Raises: OSError."""
        with self._lock:
            if self._namespace is not None:
                netns.call_in(self._namespace, self._remove)
                os.close(self._namespace)
                self._namespace = None

    def _create_table(self) -> None:
        if not nftables.find_program():
            raise OSError("a network fault needs the program nft: install the package nftables")
        try:
            nftables.commit_here(self._commands)
        except TimeoutError:
            # nft may have committed the table before it was killed.
            remove_rules(self._name)
            raise
        except OSError as error:
            if os.strerror(errno.EPERM) in str(error):
                raise PermissionError("a network fault needs root (CAP_NET_ADMIN)") from error
            options = ", ".join(self._kernel_options)
            raise OSError(f"this network fault needs a kernel with {options} ({error})") from error

    def _read_counter(self) -> int | None:
        # `nft flush table` deletes the rules, and leaves the counter.
        with Netlink(NETFILTER) as kernel:
            if not nftables.count_rules(kernel, nftables.INET, self._table):
                return None
            return nftables.counted_packets(kernel, nftables.INET, self._table, rules.COUNTER)

    def _remove(self) -> None:
        # Deleting a base chain drops all queued packets, so they are released first.
        if self._queue is not None:
            try:
                if self._read_counter() is not None:
                    nftables.commit_here([f"flush set inet {self._table} {rules.ACTIVE_SET}"])
            finally:
                self._queue.release_and_close()
                self._queue = None
        remove_rules(self._name)


def remove_rules(name: str) -> None:
    """Deletes a fault's table from this thread's network namespace, if it is there. Raises: OSError."""
    # Without nft, no fault can have been applied.
    if nftables.find_program():
        nftables.commit_here(rules.removal_commands(name))


class _DelayQueue:
    """A thread that holds each packet of a fault's QUEUE_CHAIN for the same time. Raises: OSError."""

    def __init__(self, table: str, seconds: float) -> None:
        self._seconds = seconds
        # The table of a dead process still names its queue, so each table starts at a number of its own.
        first_number = _FIRST_NUMBER + zlib.crc32(table.encode()) % _OFFSET_LIMIT
        self._queue = NetfilterQueue(first_number, length=_PACKETS_MAX, copied_bytes=0, fails_open=True)
        try:
            self._queue.add_rules([nftables.INET], table, QUEUE_CHAIN)
            self._stop = os.eventfd(0)
        except OSError:
            self._queue.close()
            raise
        self._thread = threading.Thread(target=self._serve, name=table, daemon=True)
        self._thread.start()

    def release_and_close(self) -> None:
        """Lets all held packets go on at once, and ends the thread."""
        os.eventfd_write(self._stop, 1)
        self._thread.join()
        os.close(self._stop)

    def _serve(self) -> None:
        # When each batch is due, and the id of its last packet.
        held: deque[tuple[float, int]] = deque()
        poller = select.poll()
        poller.register(self._queue, select.POLLIN)
        poller.register(self._stop, select.POLLIN)
        # If this thread fails, the queue closes, and packets bypass it.
        with self._queue:
            while True:
                timeout_ms = max(0, held[0][0] - time.monotonic()) * 1000 if held else None
                is_stopping = self._stop in dict(poller.poll(timeout_ms))
                arrived = list(self._queue.receive(_PACKETS_MAX if is_stopping else _PACKETS_PER_READ))
                if arrived:
                    held.append((time.monotonic() + self._seconds, arrived[-1].id))
                while held and (is_stopping or held[0][0] <= time.monotonic()):
                    self._queue.accept_up_to(held.popleft()[1])
                if is_stopping:
                    return
