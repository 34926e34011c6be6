"""Tells a peer from a thread that this member lives, while its event loop is too late to send heartbeats.

The peer then neither replaces this member as its leader nor gives up leading it. The sign only restarts the
peer's timers: it confirms no read, renews no lease and commits nothing. A process that is dead, frozen or cut
off sends none, and one whose loop hangs sends them for STAND_IN_SECONDS only.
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

BUSY: Final = f"/{pb.DESCRIPTOR.services_by_name['Peers'].full_name}/Busy"
# Heartbeats are due every 0.1 s, and an election may begin after 0.5 s without one.
LATE_SECONDS: Final = 0.18
STAND_IN_SECONDS: Final = 3.0
_REPEAT_SECONDS: Final = 0.1
# An unused connection is closed before the peer's keep-alive would end it.
_UNUSED_SECONDS: Final = 1.0


class StandIn:
    """The thread for one peer. It has a connection of its own, and only while it needs one."""

    def __init__(
        self, way: Callable[[], tuple[str, Tls | None] | None], metadata: tuple[tuple[str, str], ...]
    ) -> None:
        """`way` is called by the thread, and returns how the open link reaches the peer, or None."""
        self._way = way
        self._metadata = metadata
        # When the loop last did Raft's periodic work, and the term in which the peer waits for it (0: none).
        self._pulse = (0.0, 0)
        self._closed = threading.Event()
        self._channel: BlockingChannel | None = None
        self._used_at = 0.0
        threading.Thread(target=self._run, name="stand-in", daemon=True).start()

    def pulse(self, term: int) -> None:
        """Notes that the loop is on time. `term` is 0 if the peer expects nothing of this member."""
        self._pulse = (time.monotonic(), term)

    def close(self) -> None:
        """Ends the thread soon."""
        self._closed.set()

    def _run(self) -> None:
        wait = LATE_SECONDS
        while not self._closed.wait(wait):
            now = time.monotonic()
            (at, term) = self._pulse
            if now - self._used_at > _UNUSED_SECONDS:
                self._disconnect()
            wait = at + LATE_SECONDS - now
            if wait <= 0:
                if term and now - at < STAND_IN_SECONDS:
                    self._send(term)
                wait = max(now + _REPEAT_SECONDS - time.monotonic(), 0)
        self._disconnect()

    def _send(self, term: int) -> None:
        if (way := self._way()) is None:
            return
        try:
            self._channel = self._channel or BlockingChannel(*way, (STAND_IN_SECONDS, STAND_IN_SECONDS))
            self._channel.unary(BUSY, pb.BusyRequest(term=term).SerializeToString(), self._metadata)
            self._used_at = time.monotonic()
        except (BlockingCallError, OSError) as error:
            # The peer is busy itself, gone, or of a version without this call. Raft's timeouts decide then.
            log.debug("could not tell a peer that this master is busy", address=way[0], why=error)
            self._disconnect()

    def _disconnect(self) -> None:
        if self._channel is not None:
            self._channel.close()
            self._channel = None
