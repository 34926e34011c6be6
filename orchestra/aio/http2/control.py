"""Handles HTTP/2's control frames: SETTINGS, WINDOW_UPDATE, PING, GOAWAY, PRIORITY and PUSH_PROMISE.

Most of them cost the peer nothing to send, so each adds FRAME_COST to an `OverheadLimiter`, a leaky bucket
whose overflow closes the connection.
"""

import struct
from collections.abc import Callable
from typing import Final

from orchestra.aio.http2 import frames
from orchestra.aio.http2.errors import ConnectionFailure, ErrorCode, StreamFailure
from orchestra.aio.http2.frames import ACK
from orchestra.aio.http2.limits import FRAME_COST, SMALL_WINDOW_UPDATE_BYTES, Http2Limits, OverheadLimiter
from orchestra.aio.http2.sending import Sender
from orchestra.aio.http2.stream import DRAINED, GOING_AWAY, PING_DELAYED, PONG, READY

# The payload of the ping that follows a first GOAWAY. Its acknowledgment proves that the peer has read the
# GOAWAY.
_DRAIN_PING_PAYLOAD: Final = b"draining"
_REASON_BYTES_MAX: Final = 200
_ERROR_CODES: Final = {code.to_bytes(4, "big"): code for code in ErrorCode}


class ControlFrames:
    """Validates and answers one connection's control frames, and applies them to its `Sender`.

    A client with `may_stall` sends the setting MAY_STALL. Events are appended to `sender.events`.
    """

    def __init__(
        self,
        client: bool,
        limits: Http2Limits,
        sender: Sender,
        overhead: OverheadLimiter,
        extensions: dict[int, int],
    ) -> None:
        self._client = client
        self._sender = sender
        self._overhead = overhead
        # The peer's setting MAX_CONCURRENT_STREAMS.
        self.peer_streams_max = frames.STREAM_ID_MAX
        # Whether the client has announced that it may be too busy to answer pings.
        self.peer_may_stall = False
        # The server's values of the settings LOCAL_SOCKET.
        self.peer_local_socket: dict[int, int] = {}
        # The server's setting RELEASE, as its major and minor number.
        self.peer_release: tuple[int, int] | None = None
        # The highest ID of a stream that the peer has opened.
        self.last_peer_stream_id = 0
        # Some gRPC clients ping after each response, to measure bandwidth. Acknowledging each ping at once
        # would double the system calls per RPC. So a ping that arrives within this time of the previous
        # acknowledgment is acknowledged this much later.
        self._ping_delay_seconds = limits.ping_delay_seconds
        # The payload of the ping whose acknowledgment is being delayed, or b"".
        self._delayed_ping = b""
        # A ping that arrives before this time has its acknowledgment delayed.
        self._delays_pings_until = 0.0
        # Whether the peer's first SETTINGS frame has arrived.
        self.is_ready = False
        # Whether `drain()` waits for the acknowledgment of its ping.
        self._is_draining = False
        # Whether the final GOAWAY has been sent.
        self.refuses_new_streams = False
        own_settings = {
            frames.MAX_CONCURRENT_STREAMS: limits.streams_max,
            frames.INITIAL_WINDOW_SIZE: limits.stream_window_bytes,
            frames.MAX_FRAME_SIZE: limits.frame_bytes_max,
            frames.MAX_HEADER_LIST_SIZE: limits.header_list_bytes_max,
            **extensions,
        }
        if client:
            own_settings[frames.ENABLE_PUSH] = 0
            own_settings.pop(frames.MAX_CONCURRENT_STREAMS)
            self._sender.output.append(frames.PREFACE)
        self._sender.output.append(frames.settings(own_settings))
        increment = limits.connection_window_bytes - frames.WINDOW_BYTES_DEFAULT
        if increment > 0:
            self._sender.output.append(frames.window_update(0, increment))

    def receive(self, kind: int, id: int, flags: int, payload: bytes) -> None:
        """Handles one control frame. Frames of unknown types are ignored. Source: RFC 9113 §5.5."""
        if kind in _HANDLERS:
            _HANDLERS[kind](self, id, flags, payload)
        else:
            self._overhead.charge(FRAME_COST)

    def is_idle(self, id: int) -> bool:
        """Whether neither side has opened the stream yet. Source: RFC 9113 §5.1."""
        # Clients use odd stream IDs.
        is_local_id = bool(id & 1) == self._client
        last_opened_id = self._sender.last_local_stream_id if is_local_id else self.last_peer_stream_id
        return id == 0 or id > last_opened_id

    # Settings. Source: RFC 9113 §6.5.

    def _on_settings(self, id: int, flags: int, payload: bytes) -> None:
        if id:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "SETTINGS with a stream ID")
        if len(payload) % 6 or (flags & ACK and payload):
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "a SETTINGS frame has the wrong size")
        self._overhead.charge(FRAME_COST)
        if flags & ACK:
            # The streams' receive windows change to our INITIAL_WINDOW_SIZE only now.
            self._sender.settings_acknowledged()
            return
        for setting, value in struct.iter_unpack(">HI", payload):
            self._apply_setting(setting, value)
        self._sender.output.append(frames.frame(frames.SETTINGS, ACK, 0))
        if not self.is_ready:
            self.is_ready = True
            self._sender.events.append((READY, None, None, False))
        # A larger INITIAL_WINDOW_SIZE may have unblocked queued data.
        self._sender.send_pending()

    def _apply_setting(self, setting: int, value: int) -> None:
        """Checks and applies one of the peer's settings. Source: RFC 9113 §6.5.2."""
        self._overhead.charge(FRAME_COST)
        if setting == frames.HEADER_TABLE_SIZE:
            if value < frames.HEADER_TABLE_BYTES_DEFAULT:
                # Our HPACK encoder never uses the dynamic table, but must confirm a lower limit. It sends 0.
                self._sender.disable_header_table()
        elif setting == frames.ENABLE_PUSH:
            if value > (0 if self._client else 1):
                raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, f"ENABLE_PUSH {value}")
        elif setting == frames.MAX_CONCURRENT_STREAMS:
            self.peer_streams_max = value
        elif setting == frames.MAY_STALL:
            self.peer_may_stall = bool(value) and not self._client
        elif setting in frames.LOCAL_SOCKET:
            self.peer_local_socket[setting] = value
        elif setting == frames.RELEASE:
            self.peer_release = divmod(value, 1 << 16)
        elif setting == frames.INITIAL_WINDOW_SIZE:
            self._sender.resize_windows(value)
        elif setting == frames.MAX_FRAME_SIZE:
            if not frames.FRAME_BYTES_DEFAULT <= value <= frames.FRAME_BYTES_MAX:
                raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, f"MAX_FRAME_SIZE {value}")
            self._sender.set_peer_max_frame_size(value)

    # Windows. Source: RFC 9113 §6.9.

    def _on_window(self, id: int, _: int, payload: bytes) -> None:
        if len(payload) != 4:
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "a WINDOW_UPDATE frame has the wrong size")
        # The mask drops the reserved top bit.
        increment = int.from_bytes(payload, "big") & frames.WINDOW_BYTES_MAX
        if increment < SMALL_WINDOW_UPDATE_BYTES:
            self._overhead.charge(FRAME_COST)
        if id == 0:
            if not increment:
                raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "a WINDOW_UPDATE of 0")
            self._sender.widen_connection(increment)
        else:
            stream = self._sender.streams.get(id)
            if stream is None:
                if self.is_idle(id):
                    raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, f"WINDOW_UPDATE on idle stream {id}")
                self._overhead.charge(FRAME_COST)
                return
            if not increment:
                raise StreamFailure(ErrorCode.PROTOCOL_ERROR, "a WINDOW_UPDATE of 0")
            self._sender.widen_stream(stream, increment)

    # Pings. Source: RFC 9113 §6.7.

    def ping(self, payload: bytes) -> None:
        """Sends a PING with a payload of 8 bytes. Its acknowledgment causes a PONG event."""
        self._sender.output.append(frames.frame(frames.PING, 0, 0, payload))

    def _on_ping(self, id: int, flags: int, payload: bytes) -> None:
        if id:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "PING with a stream ID")
        if len(payload) != 8:
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "a PING frame has the wrong size")
        self._overhead.charge(FRAME_COST)
        if not flags & ACK:
            self._acknowledge_or_delay(payload)
        elif self._is_draining and payload == _DRAIN_PING_PAYLOAD:
            self._is_draining = False
            self.close()
            self._sender.events.append((DRAINED, None, None, False))
        else:
            self._sender.events.append((PONG, None, payload, False))

    def _acknowledge_or_delay(self, payload: bytes) -> None:
        """Acknowledges a ping, or delays that if the previous acknowledgment was recent.

        If an earlier ping is still being delayed, both are acknowledged immediately. A delay causes a
        PING_DELAYED event, whose data is the number of seconds until its handler must call `answer_ping`.
        """
        # The connection stores the current time in the limiter whenever input arrives.
        now = self._overhead.now
        should_delay = now < self._delays_pings_until and not self._delayed_ping
        self.answer_ping(now)
        self._delayed_ping = payload
        if should_delay:
            self._sender.events.append((PING_DELAYED, None, self._ping_delay_seconds, False))
        else:
            self.answer_ping(now)

    def answer_ping(self, now: float) -> None:
        """Acknowledges the delayed ping, if there is one."""
        if self._delayed_ping:
            self._sender.output.append(frames.frame(frames.PING, ACK, 0, self._delayed_ping))
            self._delayed_ping = b""
            self._delays_pings_until = now + self._ping_delay_seconds

    # Shutdown. Source: RFC 9113 §6.8.

    def drain(self) -> None:
        """Starts a graceful shutdown. Streams that the peer opens before it reads GOAWAY are served.

        A DRAINED event follows once the peer has read it. Open streams continue.
        """
        if not self.refuses_new_streams and not self._is_draining:
            self._is_draining = True
            self._goaway(frames.STREAM_ID_MAX, ErrorCode.NO_ERROR, "")
            self.ping(_DRAIN_PING_PAYLOAD)

    def close(self, code: ErrorCode = ErrorCode.NO_ERROR, reason: str = "") -> None:
        """Sends the final GOAWAY, and refuses new streams from now on. Open streams continue."""
        self.refuses_new_streams = True
        self._goaway(self.last_peer_stream_id, code, reason)

    def _goaway(self, last: int, code: ErrorCode, reason: str) -> None:
        payload = last.to_bytes(4, "big") + code.to_bytes(4, "big") + reason.encode()[:_REASON_BYTES_MAX]
        self._sender.output.append(frames.frame(frames.GOAWAY, 0, 0, payload))

    def _on_goaway(self, id: int, _: int, payload: bytes) -> None:
        if id:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "GOAWAY with a stream ID")
        if len(payload) < 8:
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "a GOAWAY frame has the wrong size")
        # Handling the GOING_AWAY event takes a pass over all open streams, so the cost grows with them.
        self._overhead.charge(FRAME_COST + len(self._sender.streams) // 8)
        # From now on, this side may open no new streams.
        self._sender.going_away = True
        last = int.from_bytes(payload[:4], "big") & frames.STREAM_ID_MAX
        reason = payload[8 : 8 + _REASON_BYTES_MAX].decode("utf-8", "replace")
        self._sender.events.append((GOING_AWAY, None, (last, error_code(payload[4:8]), reason), False))

    # Frames that have no effect or are forbidden.

    def _on_priority(self, id: int, _: int, payload: bytes) -> None:
        """Validates a PRIORITY frame, and otherwise ignores it. Source: RFC 9113 §5.3.2, §6.3."""
        self._overhead.charge(FRAME_COST)
        if id == 0:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "PRIORITY without a stream ID")
        failure = ConnectionFailure if self.is_idle(id) else StreamFailure
        if len(payload) != 5:
            raise failure(ErrorCode.FRAME_SIZE_ERROR, "a PRIORITY frame has the wrong size")
        if stream_dependency(payload) == id:
            raise failure(ErrorCode.PROTOCOL_ERROR, "a stream that depends on itself")

    def _on_push(self, *_: object) -> None:
        """Rejects a push: clients may not push, and our settings forbid it to servers (RFC 9113 §8.4)."""
        raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "PUSH_PROMISE, which is not allowed")


_HANDLERS: Final[dict[int, Callable[[ControlFrames, int, int, bytes], None]]] = {
    frames.PRIORITY: ControlFrames._on_priority,
    frames.SETTINGS: ControlFrames._on_settings,
    frames.PUSH_PROMISE: ControlFrames._on_push,
    frames.PING: ControlFrames._on_ping,
    frames.GOAWAY: ControlFrames._on_goaway,
    frames.WINDOW_UPDATE: ControlFrames._on_window,
}


def stream_dependency(priority: bytes) -> int:
    """Returns the stream dependency in the priority fields of a frame. Source: RFC 7540 §5.3.1."""
    return int.from_bytes(priority[:4], "big") & frames.STREAM_ID_MAX


def error_code(payload: bytes) -> ErrorCode:
    """Decodes an error code of four bytes. An unknown code means INTERNAL_ERROR. Source: RFC 9113 §7."""
    return _ERROR_CODES.get(payload, ErrorCode.INTERNAL_ERROR)
