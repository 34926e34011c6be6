"""Completes the flags of `master` and `agent` from variables and a file: flag over variable over file."""

import contextlib
import json
import os
import re
import stat
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping
from types import SimpleNamespace
from typing import Any, NamedTuple

from orchestra.base.errors import UsageError
from orchestra.cli.flags import VERBOSITY, Flag, value_of
from orchestra.hosts.services.layout import FLAG_VARIABLE_PREFIXES
from orchestra.security.auth.tokens import JOIN_VARIABLE, is_join_string, without_join_strings

CONFIG = Flag(
    "config",
    "A YAML or JSON file whose keys are these flags. SIGHUP reads it again. Flags take precedence over "
    "variables (ORCHESTRA_MASTER_DATA_DIR, ORCHESTRA_AGENT_LABELS, ...), and those over the file.",
)
_JOINING = ("join", "token")
_SECRET = (*_JOINING, "etcd-user")
_NO_KEYS = {
    "config": "a configuration file cannot name another one",
    "reset": "--reset removes the node's data, so only the command line takes it",
}
_FILE_BYTES_MAX = 64 << 10
_PARSE_SECONDS = 60


class _Value(NamedTuple):
    """A value and the place that sets it: `FILE:LINE`, `$VARIABLE`, or "" for the command line."""

    value: Any
    where: str = ""


class Merged(NamedTuple):
    """The flags from all sources. origins: the place of each flag that is given.

    overridden: the keys of the file that have no effect.
    """

    options: Any
    origins: Mapping[str, str]
    overridden: tuple[str, ...] = ()

    def value(self, name: str) -> Any:
        """The value of a flag."""
        return getattr(self.options, name.replace("-", "_"))

    def taking(self, names: Iterable[str], other: "Merged") -> "Merged":
        """These flags, with the other's values for the names."""
        taken = {name.replace("-", "_"): other.value(name) for name in names}
        return self._replace(options=SimpleNamespace(**vars(self.options) | taken))

    @contextlib.contextmanager
    def explaining(self) -> Iterator[None]:
        """Adds to a UsageError where the flags that it names were set, and takes secrets out of it."""
        try:
            yield
        except UsageError as error:
            message = str(error)
            places = dict.fromkeys(filter(None, map(self.origins.get, re.findall(r"--([a-z-]+)", message))))
            for name in filter(self.origins.get, _SECRET):
                for word in filter(None, _as_list(self.value(name))):
                    message = re.sub(rf"(?<![\w-]){re.escape(word)}(?![\w-])", "…", message)
            raise _error(", ".join(places), message) from None


class FlagSources:
    """The command line and the variables of a process, which stay, and its file, which may change.

    path: of the file, "" without one. warnings: about variables that name no flag. Raises: UsageError.
    """

    def __init__(
        self,
        role: str,
        flags: Iterable[Flag],
        options: Any,
        given: Iterable[str],
        environment: Mapping[str, str] = os.environ,
    ) -> None:
        self.flags = _by_name(flags)
        self.warnings: list[str] = []
        self._options = options
        self._line = {name: _Value(getattr(options, name.replace("-", "_"))) for name in given}
        self._variables = dict(self._read_variables(FLAG_VARIABLE_PREFIXES[role], environment))
        self._has_join_variable = bool(environment.get(JOIN_VARIABLE))
        self.path: str = (self._variables | self._line).get("config", _Value("")).value

    def read(self) -> Merged:
        """Reads the file, and merges the sources. Blocks. Raises: UsageError."""
        values = written = _values(self.flags, _read_file(self.path)) if self.path else {}
        if self._has_join_variable:
            values = _without_join(values)
        for higher in (self._variables, self._line):
            # A join string has two flags: the higher source wins, whichever it uses.
            values = (values if _without_join(higher) == higher else _without_join(values)) | higher
        found = {name.replace("-", "_"): each.value for name, each in values.items()}
        options = SimpleNamespace(**vars(self._options) | found)
        lost = (name for name in written if name not in values or values[name].value != written[name].value)
        return Merged(options, {name: each.where for name, each in values.items()}, tuple(lost))

    def _read_variables(self, prefix: str, environment: Mapping[str, str]) -> Iterator[tuple[str, _Value]]:
        known = {prefix + flag.attribute.upper(): flag for flag in self.flags.values()}
        for variable, text in environment.items():
            if not text or not variable.startswith(prefix):
                continue
            flag = known.get(variable)
            where = f"${variable}"
            if flag is None:
                # No error: a Service named orchestra-master gives pods such variables.
                near = _nearest(variable.removeprefix(prefix), self.flags)
                hint = f", did you mean ${prefix}{self.flags[near].attribute.upper()}?" if near else ""
                self.warnings.append(f"{where} names no flag and is ignored{hint}")
            elif flag.name == "reset":
                raise _error(where, _NO_KEYS[flag.name])
            else:
                yield flag.name, _checked(flag, text, where)


def check_values(flags: Iterable[Flag], values: Mapping[str, object], where: str) -> None:
    """Checks what is to become a configuration file, perhaps of another machine: each value by itself.

    Raises: UsageError, which starts with `where`, for an unknown key or a bad value.
    """
    _values(_by_name(flags), ((where, str(key), value) for key, value in values.items()))


def _by_name(flags: Iterable[Flag]) -> dict[str, Flag]:
    return {flag.name: flag for flag in (*flags, VERBOSITY)}


def _error(where: str, message: str) -> UsageError:
    return UsageError(without_join_strings(f"{where}: {message}" if where else message))


def _as_list(value: Any) -> list[Any]:
    return list(value) if isinstance(value, list | tuple) else [value]


def _without_join(values: Mapping[str, _Value]) -> dict[str, _Value]:
    return {
        name: each
        for name, each in values.items()
        if name not in _JOINING or not is_join_string(",".join(_as_list(each.value)))
    }


def _values(flags: Mapping[str, Flag], entries: Iterable[tuple[str, str, object]]) -> dict[str, _Value]:
    found = {}
    for where, key, value in entries:
        if key not in flags:
            raise _error(where, _unknown(key, flags))
        if key in _NO_KEYS:
            raise _error(where, _NO_KEYS[key])
        if value not in (None, "", [], {}):
            found[key] = _checked(flags[key], value, where)
    return found


def _nearest(word: str, names: Iterable[str]) -> str:
    import difflib

    return "".join(difflib.get_close_matches(word.lower().replace("_", "-"), names, 1, 0.7))


def _unknown(key: str, names: Iterable[str]) -> str:
    near = _nearest(key, names)
    # A forgotten space makes a secret a part of its key.
    shown = f' "{key}"' if re.fullmatch(r"[A-Za-z_-]+", key) and (near or len(key) < 16) else ""
    return f"unknown key{shown}" + (f', did you mean "{near}"?' if near else ": keys are the names of flags")


def _checked(flag: Flag, written: object, where: str) -> _Value:
    try:
        value = _convert(flag, written)
        if flag.check is not None and value:
            flag.check(value)
    except (ValueError, UsageError) as error:
        message = str(error)
        raise _error(where, message if f"--{flag.name}" in message else f"{flag.name}: {message}") from None
    return _Value(value, where)


def _convert(flag: Flag, written: object) -> Any:
    if flag.shape not in ("list", "array"):
        return value_of(flag, _text(written))
    if isinstance(written, Mapping):
        if not flag.pair:
            raise ValueError("takes a list, not a map")
        return [f"{_text(key)}{flag.pair}{_text(value)}" for key, value in written.items()]
    return [part for each in _as_list(written) for part in _as_list(value_of(flag, _text(each)))]


def _text(written: object) -> str:
    if isinstance(written, Mapping | list | tuple):
        raise ValueError("takes a single value, not a list or a map")
    if isinstance(written, bool):
        return str(written).lower()
    text = "" if written is None else str(written).strip()
    if not text.isprintable():
        if odd := next((each for each in text if each > "\x9f" and not each.isprintable()), ""):
            raise ValueError(f"has the space or invisible character U+{ord(odd):04X}: type it again")
        raise ValueError("must be one line, without control characters")
    return text


def _read_bytes(path: str) -> bytes:
    try:
        if not stat.S_ISREG(os.stat(path).st_mode):
            raise _error(path, "the configuration must be a regular file")
        with open(path, "rb") as file:
            data = file.read(_FILE_BYTES_MAX + 1)
        if len(data) > _FILE_BYTES_MAX:
            raise _error(path, f"the configuration is larger than {_FILE_BYTES_MAX >> 10} KiB")
        return data
    except OSError as error:
        raise _error(path, f"the configuration cannot be read: {error.strerror}") from None


def _read_file(path: str) -> list[tuple[str, str, object]]:
    try:
        parser = subprocess.run(
            [sys.executable, "-P", "-m", "orchestra.hosts.services.flag_file"],
            input=_read_bytes(path),
            capture_output=True,
            timeout=_PARSE_SECONDS,
            check=True,
        )
    except (OSError, subprocess.SubprocessError) as error:
        raise _error(path, f"the configuration cannot be parsed: {error}") from None
    answer = json.loads(parser.stdout)
    if "error" in answer:
        raise _error(f"{path}:{answer['line']}", answer["error"])
    return [(f"{path}:{line}", key, value) for line, key, value in answer["entries"]]
