"""Prevents needless Raft elections while this master's event loop is too overloaded to send heartbeats.

A thread notices that the loop is late, and calls the RPC `Busy` on a peer. A follower that gets this call
restarts its election timer. A leader counts the caller in its periodic check that a majority is active. The
call has none of a heartbeat's other effects. A real failure is still detected: a process that is dead, frozen
or partitioned makes no such calls, and if only the loop hangs, the calls stop after NOTIFY_SECONDS_MAX.

Each `PeerLink` has its own BusyNotifier.
"""

import threading
import time
from collections.abc import Callable
from typing import Final

from orchestra.aio.rpc.blocking import BlockingCallError, BlockingChannel
from orchestra.aio.rpc.contract import Tls
from orchestra.base.log import get_logger
from orchestra.pb import raft_v1_pb2 as pb

log = get_logger("peers")

BUSY_RPC_PATH: Final = f"/{pb.DESCRIPTOR.services_by_name['Peers'].full_name}/Busy"
# The loop counts as late after this long without a call of `report_on_time`. That call is due with each
# heartbeat, every 0.1 s, and an election may begin after 0.5 s without a heartbeat.
LATE_SECONDS: Final = 0.18
# The thread gives up this long after the loop was last on time. It is also the timeout of one call.
NOTIFY_SECONDS_MAX: Final = 3.0
# The interval between calls while the loop is late.
_REPEAT_SECONDS: Final = 0.1
# An idle connection is closed after this long. Nothing reads from it, so keepalive pings would go unanswered.
_IDLE_SECONDS: Final = 1.0


class BusyNotifier:
    """The thread for one peer. It opens a connection of its own, and only while it needs one."""

    def __init__(
        self, endpoint: Callable[[], tuple[str, Tls | None] | None], metadata: tuple[tuple[str, str], ...]
    ) -> None:
        """Starts the thread.

        `endpoint` is called on that thread. It returns the peer's address and the TLS settings, or None while
        the `PeerLink` is not open. `metadata` is the gRPC metadata that identifies this member.
        """
        self._endpoint = endpoint
        self._metadata = metadata
        # The time and the term of the last call of `report_on_time`. They are one tuple, so that the thread
        # reads both atomically.
        self._last_report = (0.0, 0)
        self._closed = threading.Event()
        # Only the thread uses these two: its connection, and the time of its last successful call.
        self._channel: BlockingChannel | None = None
        self._used_at = 0.0
        threading.Thread(target=self._run, name="busy-notifier", daemon=True).start()

    def report_on_time(self, term: int) -> None:
        """Records that the event loop is on time.

        `term` is the current Raft term, or 0 if the peer is not to be notified. A leader notifies all its
        peers, and a follower only its leader.
        """
        self._last_report = (time.monotonic(), term)

    def close(self) -> None:
        """Ends the thread soon."""
        self._closed.set()

    def _run(self) -> None:
        wait = LATE_SECONDS
        while not self._closed.wait(wait):
            now = time.monotonic()
            reported_at, term = self._last_report
            if now - self._used_at > _IDLE_SECONDS:
                self._disconnect()
            wait = reported_at + LATE_SECONDS - now
            if wait <= 0:
                if term and now - reported_at < NOTIFY_SECONDS_MAX:
                    self._send(term)
                wait = max(now + _REPEAT_SECONDS - time.monotonic(), 0)
        self._disconnect()

    def _send(self, term: int) -> None:
        endpoint = self._endpoint()
        if endpoint is None:
            return
        address, tls = endpoint
        try:
            if self._channel is None:
                # The two timeouts are for connecting and for the response.
                self._channel = BlockingChannel(address, tls, (NOTIFY_SECONDS_MAX, NOTIFY_SECONDS_MAX))
            self._channel.unary(BUSY_RPC_PATH, pb.BusyRequest(term=term).SerializeToString(), self._metadata)
            self._used_at = time.monotonic()
        except (BlockingCallError, OSError) as error:
            # The peer is busy too, is down, or runs a version without this RPC. Raft's timeouts then apply.
            log.debug("could not tell a peer that this master is busy", address=address, why=error)
            self._disconnect()

    def _disconnect(self) -> None:
        if self._channel is not None:
            self._channel.close()
            self._channel = None
