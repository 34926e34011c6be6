"""HTTP/2's error codes, and the exceptions for its connection errors and stream errors."""

from enum import IntEnum


class ErrorCode(IntEnum):
    """Why a stream or a connection ends. Source: RFC 9113 §7."""

    NO_ERROR = 0x0
    PROTOCOL_ERROR = 0x1
    INTERNAL_ERROR = 0x2
    FLOW_CONTROL_ERROR = 0x3
    SETTINGS_TIMEOUT = 0x4
    STREAM_CLOSED = 0x5
    FRAME_SIZE_ERROR = 0x6
    REFUSED_STREAM = 0x7
    CANCEL = 0x8
    COMPRESSION_ERROR = 0x9
    CONNECT_ERROR = 0xA
    ENHANCE_YOUR_CALM = 0xB
    INADEQUATE_SECURITY = 0xC
    HTTP_1_1_REQUIRED = 0xD


class Http2Error(Exception):
    """The peer has violated the protocol or exceeded a limit."""

    def __init__(self, code: ErrorCode, reason: str) -> None:
        super().__init__(reason)
        self.code = code
        self.reason = reason


class ConnectionFailure(Http2Error):
    """A connection error, which closes the connection with GOAWAY. Source: RFC 9113 §5.4.1."""


class StreamFailure(Http2Error):
    """A stream error, which closes one stream with RST_STREAM. Source: RFC 9113 §5.4.2."""
