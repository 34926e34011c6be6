"""Frames that concern the connection as a whole: settings, pings, windows, and its end."""

import struct
from collections.abc import Callable
from typing import Final

from orchestra.aio.http2 import frames
from orchestra.aio.http2.errors import ConnectionFailure, ErrorCode, StreamFailure
from orchestra.aio.http2.frames import ACK
from orchestra.aio.http2.limits import FRAME_COST, WINDOW_UPDATE_BYTES_FREE, IdleWork, Limits
from orchestra.aio.http2.sending import Sender
from orchestra.aio.http2.stream import DRAINED, GOING_AWAY, PING_HELD, PONG, READY

# The ping whose answer says that the peer has read the GOAWAY before it.
_DRAIN: Final = b"draining"
_REASON_BYTES_MAX: Final = 200
_ERROR_CODES: Final = {code.to_bytes(4, "big"): code for code in ErrorCode}


class Control:
    """Checks and answers these frames, and tells the sender what they change."""

    def __init__(self, client: bool, limits: Limits, sender: Sender, work: IdleWork, may_stall: bool) -> None:
        self._client = client
        self._sender = sender
        self._work = work
        self.peer_streams_max = frames.STREAM_ID_MAX
        self.peer_may_stall = False
        # The last stream that the peer has begun.
        self.peer_last = 0
        self._ping_pace = limits.ping_pace_seconds
        # The ping that waits for its answer, and until when a new one would wait.
        self._held_ping = b""
        self._holds_until = 0.0
        self._is_ready = False
        self._is_draining = False
        # No new streams of the peer.
        self.refuses = False
        own = {
            frames.MAX_CONCURRENT_STREAMS: limits.streams_max,
            frames.INITIAL_WINDOW_SIZE: limits.stream_window_bytes,
            frames.MAX_FRAME_SIZE: limits.frame_bytes_max,
            frames.MAX_HEADER_LIST_SIZE: limits.header_list_bytes_max,
        }
        if may_stall:
            own[frames.MAY_STALL] = 1
        if client:
            own[frames.ENABLE_PUSH] = 0
            own.pop(frames.MAX_CONCURRENT_STREAMS)
            self._sender.out.append(frames.PREFACE)
        self._sender.out.append(frames.settings(own))
        more = limits.connection_window_bytes - frames.WINDOW_BYTES_DEFAULT
        if more > 0:
            self._sender.out.append(frames.window_update(0, more))

    def receive(self, kind: int, id: int, flags: int, payload: bytes) -> None:
        """Takes a frame. It ignores those of unknown kinds. Source: RFC 9113 §5.5."""
        if kind in _HANDLERS:
            _HANDLERS[kind](self, id, flags, payload)
        else:
            self._work.charge(FRAME_COST)

    def is_idle(self, id: int) -> bool:
        """Whether nobody has begun the stream yet. Source: RFC 9113 §5.1."""
        own = bool(id & 1) == self._client
        return id == 0 or id > (self._sender.own_last if own else self.peer_last)

    # Settings. Source: RFC 9113 §6.5.

    def _on_settings(self, id: int, flags: int, payload: bytes) -> None:
        if id:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "SETTINGS of a stream")
        if len(payload) % 6 or (flags & ACK and payload):
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "a SETTINGS frame of another size")
        self._work.charge(FRAME_COST)
        if flags & ACK:
            self._sender.settings_acknowledged()
            return
        for setting, value in struct.iter_unpack(">HI", payload):
            self._set(setting, value)
        self._sender.out.append(frames.frame(frames.SETTINGS, ACK, 0))
        if not self._is_ready:
            self._is_ready = True
            self._sender.events.append((READY, None, None, False))
        self._sender.pump()

    def _set(self, setting: int, value: int) -> None:
        """Checks and applies one of the peer's settings. Source: RFC 9113 §6.5.2."""
        self._work.charge(FRAME_COST)
        if setting == frames.HEADER_TABLE_SIZE:
            if value < frames.HEADER_TABLE_BYTES_DEFAULT:
                self._sender.drop_table()
        elif setting == frames.ENABLE_PUSH:
            if value > (0 if self._client else 1):
                raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, f"ENABLE_PUSH {value}")
        elif setting == frames.MAX_CONCURRENT_STREAMS:
            self.peer_streams_max = value
        elif setting == frames.MAY_STALL:
            self.peer_may_stall = bool(value) and not self._client
        elif setting == frames.INITIAL_WINDOW_SIZE:
            self._sender.resize_windows(value)
        elif setting == frames.MAX_FRAME_SIZE:
            if not frames.FRAME_BYTES_DEFAULT <= value <= frames.FRAME_BYTES_MAX:
                raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, f"MAX_FRAME_SIZE {value}")
            self._sender.limit_frames(value)

    # Windows. Source: RFC 9113 §6.9.

    def _on_window(self, id: int, _: int, payload: bytes) -> None:
        if len(payload) != 4:
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "a WINDOW_UPDATE frame of another size")
        more = int.from_bytes(payload, "big") & frames.WINDOW_BYTES_MAX
        if more < WINDOW_UPDATE_BYTES_FREE:
            self._work.charge(FRAME_COST)
        if id == 0:
            if not more:
                raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "a WINDOW_UPDATE of 0")
            self._sender.widen_connection(more)
        else:
            stream = self._sender.streams.get(id)
            if stream is None:
                if self.is_idle(id):
                    raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, f"a window of idle stream {id}")
                self._work.charge(FRAME_COST)
                return
            if not more:
                raise StreamFailure(ErrorCode.PROTOCOL_ERROR, "a WINDOW_UPDATE of 0")
            self._sender.widen_stream(stream, more)

    # Pings. Source: RFC 9113 §6.7.

    def ping(self, payload: bytes) -> None:
        """Sends a ping of 8 bytes; its answer is a PONG."""
        self._sender.out.append(frames.frame(frames.PING, 0, 0, payload))

    def _on_ping(self, id: int, flags: int, payload: bytes) -> None:
        if id:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "PING of a stream")
        if len(payload) != 8:
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "a PING frame of another size")
        self._work.charge(FRAME_COST)
        if not flags & ACK:
            self._pinged(payload)
        elif self._is_draining and payload == _DRAIN:
            self._is_draining = False
            self.close()
            self._sender.events.append((DRAINED, None, None, False))
        else:
            self._sender.events.append((PONG, None, payload, False))

    def _pinged(self, payload: bytes) -> None:
        """Answers at once, or holds the ping. A peer that does not wait for answers gets them at once."""
        now = self._work.now
        holds = now < self._holds_until and not self._held_ping
        self.answer_ping(now)
        self._held_ping = payload
        if holds:
            self._sender.events.append((PING_HELD, None, self._ping_pace, False))
        else:
            self.answer_ping(now)

    def answer_ping(self, now: float) -> None:
        """Answers the ping that is held, if there is one."""
        if self._held_ping:
            self._sender.out.append(frames.frame(frames.PING, ACK, 0, self._held_ping))
            self._held_ping = b""
            self._holds_until = now + self._ping_pace

    # The end. Source: RFC 9113 §6.8.

    def drain(self) -> None:
        """Refuses new streams without losing one: those that the peer begins before it knows are served.

        DRAINED follows when the peer knows. Open streams go on.
        """
        if not self.refuses and not self._is_draining:
            self._is_draining = True
            self._goaway(frames.STREAM_ID_MAX, ErrorCode.NO_ERROR, "")
            self.ping(_DRAIN)

    def close(self, code: ErrorCode = ErrorCode.NO_ERROR, reason: str = "") -> None:
        """Refuses new streams of the peer at once; those that are open go on."""
        self.refuses = True
        self._goaway(self.peer_last, code, reason)

    def _goaway(self, last: int, code: ErrorCode, reason: str) -> None:
        payload = last.to_bytes(4, "big") + code.to_bytes(4, "big") + reason.encode()[:_REASON_BYTES_MAX]
        self._sender.out.append(frames.frame(frames.GOAWAY, 0, 0, payload))

    def _on_goaway(self, id: int, _: int, payload: bytes) -> None:
        if id:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "GOAWAY of a stream")
        if len(payload) < 8:
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "a GOAWAY frame of another size")
        # Whoever hears of it looks at all streams.
        self._work.charge(FRAME_COST + len(self._sender.streams) // 8)
        self._sender.going_away = True
        last = int.from_bytes(payload[:4], "big") & frames.STREAM_ID_MAX
        reason = payload[8 : 8 + _REASON_BYTES_MAX].decode("utf-8", "replace")
        self._sender.events.append((GOING_AWAY, None, (last, error_code(payload[4:8]), reason), False))

    # Others.

    def _on_priority(self, id: int, _: int, payload: bytes) -> None:
        """Priorities are checked and change nothing. Source: RFC 9113 §5.3.2, §6.3."""
        self._work.charge(FRAME_COST)
        if id == 0:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "PRIORITY of no stream")
        failure = ConnectionFailure if self.is_idle(id) else StreamFailure
        if len(payload) != 5:
            raise failure(ErrorCode.FRAME_SIZE_ERROR, "a PRIORITY frame of another size")
        if depends_on(payload) == id:
            raise failure(ErrorCode.PROTOCOL_ERROR, "a stream that depends on itself")

    def _on_push(self, *_: object) -> None:
        """Clients may not push, and this end's settings forbid it to servers. Source: RFC 9113 §8.4."""
        raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "PUSH_PROMISE, which is not allowed")


_HANDLERS: Final[dict[int, Callable[[Control, int, int, bytes], None]]] = {
    frames.PRIORITY: Control._on_priority,
    frames.SETTINGS: Control._on_settings,
    frames.PUSH_PROMISE: Control._on_push,
    frames.PING: Control._on_ping,
    frames.GOAWAY: Control._on_goaway,
    frames.WINDOW_UPDATE: Control._on_window,
}


def depends_on(priority: bytes) -> int:
    """The stream that a priority names. Source: RFC 7540 §5.3.1."""
    return int.from_bytes(priority[:4], "big") & frames.STREAM_ID_MAX


def error_code(payload: bytes) -> ErrorCode:
    """An unknown code means INTERNAL_ERROR. Source: RFC 9113 §7."""
    return _ERROR_CODES.get(payload, ErrorCode.INTERNAL_ERROR)
