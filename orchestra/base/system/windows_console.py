"""Makes the console of Windows behave as a terminal does. Only Windows may call these functions.

Source: learn.microsoft.com/windows/console, "SetConsoleMode" and "ReadConsole".
"""

import contextlib
import ctypes
import importlib
from collections.abc import Iterator
from typing import Any, Final

_PROCESSED_INPUT = 0x1
_LINE_INPUT = 0x2
_ECHO_INPUT = 0x4
_TERMINAL_INPUT = 0x200
_PROCESSED_OUTPUT = 0x1
_TERMINAL_OUTPUT = 0x4
_NO_AUTO_RETURN = 0x8
_READ_UNITS: Final = 4096


def _call(function: str, descriptor: int, *arguments: object) -> bool:
    """Calls a function of the console for a descriptor, and returns whether it has succeeded."""
    windows: Any = ctypes
    handle = ctypes.c_void_p(importlib.import_module("msvcrt").get_osfhandle(descriptor))
    return bool(getattr(windows.windll.kernel32, function)(handle, *arguments))


def mode_of(descriptor: int) -> int | None:
    """Returns the mode of a console, or None if the descriptor is something else."""
    mode = ctypes.c_uint32()
    return mode.value if _call("GetConsoleMode", descriptor, ctypes.byref(mode)) else None


@contextlib.contextmanager
def _changed(descriptor: int, on: int, off: int = 0) -> Iterator[None]:
    before = mode_of(descriptor)
    if before is not None:
        _call("SetConsoleMode", descriptor, before & ~off | on)
    try:
        yield
    finally:
        if before is not None:
            _call("SetConsoleMode", descriptor, before)


def escapes() -> contextlib.AbstractContextManager[None]:
    """Lets standard output act on escape sequences during the block."""
    return _changed(1, _PROCESSED_OUTPUT | _TERMINAL_OUTPUT)


@contextlib.contextmanager
def raw(descriptor: int) -> Iterator[None]:
    """Passes all keys on during the block as a terminal sends them, also Ctrl-C and the arrows."""
    with (
        _changed(descriptor, _TERMINAL_INPUT, _PROCESSED_INPUT | _LINE_INPUT | _ECHO_INPUT),
        _changed(1, _NO_AUTO_RETURN),
    ):
        yield


def read(descriptor: int) -> bytes:
    """Waits for what is typed, and returns it in UTF-8. A line that begins with Ctrl-Z ends the input."""
    units = ctypes.create_string_buffer(2 * _READ_UNITS)
    count = ctypes.c_uint32()
    data = b""
    while _call("ReadConsoleW", descriptor, units, _READ_UNITS, ctypes.byref(count), None) and count.value:
        data += units.raw[: 2 * count.value]
        # The second half of a surrogate pair may come with the next read.
        if not 0xD8 <= data[-1] <= 0xDB:
            break
    text = data.decode("utf-16-le", "replace")
    if (mode_of(descriptor) or 0) & _LINE_INPUT:
        text = "" if text.startswith("\x1a") else text.replace("\r\n", "\n")
    return text.encode()
