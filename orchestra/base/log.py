"""Structured logging for all of Orchestra's processes: a constant message, followed by key=value pairs.

Example:

    log = get_logger("scheduler")
    log.info("bound pod", pod="default/web-x", node="n1")
"""

import logging
import sys
import time
from typing import TextIO


class Logger:
    """A logger whose methods take a constant message, and the variable parts as keyword arguments."""

    __slots__ = ("_logger",)

    def __init__(self, name: str) -> None:
        self._logger = logging.getLogger(f"orchestra.{name}")

    def _log(self, level: int, message: str, values: dict[str, object], cause: BaseException | None) -> None:
        if self._logger.isEnabledFor(level):
            self._logger.log(level, message, extra={"values": values}, exc_info=cause)

    def debug(self, message: str, **values: object) -> None:
        """Logs a detail for developers."""
        self._log(logging.DEBUG, message, values, None)

    def info(self, message: str, **values: object) -> None:
        """Logs a normal event that an operator wants to see."""
        self._log(logging.INFO, message, values, None)

    def warning(self, message: str, cause: BaseException | None = None, **values: object) -> None:
        """Logs a problem that may need attention, with the traceback of `cause`."""
        self._log(logging.WARNING, message, values, cause)

    def error(self, message: str, cause: BaseException | None = None, **values: object) -> None:
        """Logs a failure, with the traceback of `cause`."""
        self._log(logging.ERROR, message, values, cause)


def get_logger(name: str) -> Logger:
    """Returns the logger of one component, such as `scheduler` or `store.wal`."""
    return Logger(name)


class _Formatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        stamp = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
        values = getattr(record, "values", None) or {}
        fields = "".join(f" {key}={_quoted_if_needed(value)}" for key, value in values.items())
        name = record.name.removeprefix("orchestra.")
        line = f"{stamp}.{int(record.msecs):03d}Z {record.levelname[0]} {name}: {record.getMessage()}{fields}"
        return f"{line}\n{self.formatException(record.exc_info)}" if record.exc_info else line


def _quoted_if_needed(value: object) -> str:
    text = str(value)
    if not text and isinstance(value, BaseException):
        # The TimeoutError of `asyncio.timeout`, for example, has no message.
        return type(value).__name__
    return repr(text) if not text or any(c in ' "\n=' for c in text) else text


def configure(verbosity: int = 0, stream: TextIO | None = None) -> None:
    """Writes logs to `stream`, by default stderr.

    verbosity: 0 warnings and errors, 1 also info, 2 also debug.
    """
    handler = logging.StreamHandler(stream or sys.stderr)
    handler.setFormatter(_Formatter())
    logging.getLogger().handlers[:] = [handler]
    set_verbosity(verbosity)


def set_verbosity(verbosity: int) -> None:
    logging.getLogger().setLevel({0: logging.WARNING, 1: logging.INFO}.get(verbosity, logging.DEBUG))
