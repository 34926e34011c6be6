"""Makes a Windows console behave like a Unix terminal, for the command line. Call it only on Windows.

Source: learn.microsoft.com/windows/console, "SetConsoleMode" and "ReadConsole".
"""

import contextlib
import ctypes
import importlib
from collections.abc import Iterator
from typing import Any, Final

# The flags of a console's mode, for input and for output, named as in the documentation of SetConsoleMode.
_ENABLE_PROCESSED_INPUT = 0x1
_ENABLE_LINE_INPUT = 0x2
_ENABLE_ECHO_INPUT = 0x4
_ENABLE_VIRTUAL_TERMINAL_INPUT = 0x200
_ENABLE_PROCESSED_OUTPUT = 0x1
_ENABLE_VIRTUAL_TERMINAL_PROCESSING = 0x4
_DISABLE_NEWLINE_AUTO_RETURN = 0x8
_STDOUT: Final = 1
# The size of one read, in UTF-16 code units.
_READ_UNITS: Final = 4096


def _call(function: str, descriptor: int, *arguments: object) -> bool:
    """Calls a function of kernel32 with the handle of a file descriptor. Returns whether it succeeded."""
    # Typed as Any, because type checkers know `ctypes.windll` only on Windows.
    windows: Any = ctypes
    handle = ctypes.c_void_p(importlib.import_module("msvcrt").get_osfhandle(descriptor))
    return bool(getattr(windows.windll.kernel32, function)(handle, *arguments))


def mode_of(descriptor: int) -> int | None:
    """Returns the mode of a console, or None if the descriptor is something else."""
    mode = ctypes.c_uint32()
    return mode.value if _call("GetConsoleMode", descriptor, ctypes.byref(mode)) else None


@contextlib.contextmanager
def _temporary_mode(descriptor: int, on: int, off: int = 0) -> Iterator[None]:
    """Sets the flags `on` and clears the flags `off` of a console's mode during the block."""
    before = mode_of(descriptor)
    if before is not None:
        _call("SetConsoleMode", descriptor, before & ~off | on)
    try:
        yield
    finally:
        if before is not None:
            _call("SetConsoleMode", descriptor, before)


def ansi_escapes_enabled() -> contextlib.AbstractContextManager[None]:
    """Makes standard output interpret ANSI escape sequences during the block."""
    return _temporary_mode(_STDOUT, on=_ENABLE_PROCESSED_OUTPUT | _ENABLE_VIRTUAL_TERMINAL_PROCESSING)


@contextlib.contextmanager
def raw_mode(descriptor: int) -> Iterator[None]:
    """Puts the console into raw mode during the block: all keys, even Ctrl-C and arrows, arrive as bytes."""
    cooked_input = _ENABLE_PROCESSED_INPUT | _ENABLE_LINE_INPUT | _ENABLE_ECHO_INPUT
    with (
        _temporary_mode(descriptor, on=_ENABLE_VIRTUAL_TERMINAL_INPUT, off=cooked_input),
        _temporary_mode(_STDOUT, on=_DISABLE_NEWLINE_AUTO_RETURN),
    ):
        yield


def read(descriptor: int) -> bytes:
    """Waits for keyboard input, and returns it in UTF-8.

    Outside raw mode, a line that begins with Ctrl-Z means end of file, and the result is then empty.
    """
    units = ctypes.create_string_buffer(2 * _READ_UNITS)
    count = ctypes.c_uint32()
    data = b""
    while _call("ReadConsoleW", descriptor, units, _READ_UNITS, ctypes.byref(count), None) and count.value:
        data += units.raw[: 2 * count.value]
        # After the first half of a surrogate pair, read the second. `data[-1]` is the last unit's high byte.
        ends_with_high_surrogate = 0xD8 <= data[-1] <= 0xDB
        if not ends_with_high_surrogate:
            break
    text = data.decode("utf-16-le", "replace")
    if (mode_of(descriptor) or 0) & _ENABLE_LINE_INPUT:
        text = "" if text.startswith("\x1a") else text.replace("\r\n", "\n")
    return text.encode()
