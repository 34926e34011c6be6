"""Merges the flags of `orchestra master` and `orchestra agent` from their three sources.

The command line takes precedence over environment variables (ORCHESTRA_AGENT_LABELS for `agent --labels`),
and those over the YAML file of --config. Each value remembers its origin, so that an error can point to it.

A join string is secret, so errors must not show it.
"""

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
from orchestra.cli.flags import VERBOSITY, Flag, parse_flag_value
from orchestra.hosts.services.layout import FLAG_VARIABLE_PREFIXES
from orchestra.security.auth.tokens import JOIN_VARIABLE, is_join_string, without_join_strings

CONFIG = Flag(
    "config",
    "A YAML or JSON file whose keys are these flags. SIGHUP reads it again. Flags take precedence over "
    "variables (ORCHESTRA_MASTER_DATA_DIR, ORCHESTRA_AGENT_LABELS, ...), and those over the file.",
)
# Either of these flags may hold the join string.
_JOIN_FLAGS = ("join", "token")
_SECRET_FLAGS = (*_JOIN_FLAGS, "etcd-user")
# /flagz hides the values of these. The last two are commands, whose arguments may be secrets.
_CLASSIFIED_FLAGS = (*_SECRET_FLAGS, "node-provider", "reboot-command")
# These describe one machine, or how it has joined.
_LOCAL_FLAGS = (
    "config", "name", "data-dir", "listen", "advertise", "follow-address", "peer-listen", "initial-cluster",
    "initial-cluster-token", "learner", "key-file", "with-parent", "v", *_JOIN_FLAGS,
)  # fmt: skip
# The flags that a configuration file must not have, with the reason.
FORBIDDEN_KEYS = {
    "config": "a configuration file cannot name another one",
    "reset": "--reset removes the node's data, so only the command line takes it",
}
# These are no flags, but installers have copied them from inventories into the files on hosts.
_RETIRED_KEYS = ("processes",)
_FILE_BYTES_MAX = 64 << 10
_PARSE_TIMEOUT_SECONDS = 60


class _Value(NamedTuple):
    """A flag's value and its origin: `FILE:LINE`, `$VARIABLE`, or "" for the command line."""

    value: Any
    origin: str = ""


class MergedFlags(NamedTuple):
    """The flags from all sources."""

    # Has an attribute with the value of each flag.
    options: Any
    # The origin of each flag that is set explicitly, as in _Value, by the flag's name.
    origins: Mapping[str, str]
    # The keys of the file that have no effect, because a variable or the command line overrides them.
    overridden: tuple[str, ...] = ()

    def value(self, name: str) -> Any:
        return getattr(self.options, name.replace("-", "_"))

    def shown(self, flags: Iterable[Flag]) -> dict[str, str]:
        """Returns the values as texts for /flagz, without secrets."""
        return {flag.name: _shown(flag, self.value(flag.name)) for flag in flags}

    def portable(self, flags: Iterable[Flag]) -> str:
        """Returns the flags that are set, and are not local, as a configuration file without secrets."""
        lines = []
        for flag in (each for each in flags if each.name not in _LOCAL_FLAGS):
            value = self.value(flag.name)
            # A reload changes values, but not `origins`.
            if flag.name not in self.origins and value == flag.default_value:
                continue
            text = json.dumps(
                f"{value:.9f}".rstrip("0").rstrip(".") + "s" if flag.type == "duration" else value
            )
            if _may_have_secret(flag, value):
                lines.append(f"# {flag.name}: {json.dumps(_shown(flag, value))} (it may have had a secret)\n")
            else:
                lines.append(f"{flag.name}: {text}\n")
        return "".join(lines)

    def with_values_from(self, names: Iterable[str], other: "MergedFlags") -> "MergedFlags":
        """Returns a copy in which the named flags have the values from `other`."""
        taken = {name.replace("-", "_"): other.value(name) for name in names}
        return self._replace(options=SimpleNamespace(**vars(self.options) | taken))

    @contextlib.contextmanager
    def annotating_errors(self) -> Iterator[None]:
        """Prefixes a UsageError with the origins of the flags that it mentions, and redacts secrets."""
        try:
            yield
        except UsageError as error:
            message = str(error)
            origins = dict.fromkeys(filter(None, map(self.origins.get, re.findall(r"--([a-z-]+)", message))))
            for name in filter(self.origins.get, _SECRET_FLAGS):
                for word in filter(None, _as_list(self.value(name))):
                    message = re.sub(rf"(?<![\w-]){re.escape(word)}(?![\w-])", "…", message)
            raise _error(", ".join(origins), message) from None


def _may_have_secret(flag: Flag, value: object) -> bool:
    """Whether `_shown` hides a part of the value."""
    texts = map(str, value if isinstance(value, list) else [value])
    # A URL's final slash is dropped, but hides nothing.
    has_hidden_part = any(_without_secrets(each) not in (each, each[:-1]) for each in texts)
    return has_hidden_part or (flag.name in _CLASSIFIED_FLAGS and bool(value))


def _shown(flag: Flag, value: object) -> str:
    if flag.name in _CLASSIFIED_FLAGS and value:
        return "CLASSIFIED"
    if isinstance(value, list):
        return f"[{','.join(_without_secrets(str(each)) for each in value)}]"
    if isinstance(value, bool):
        return str(value).lower()
    if flag.type == "duration" and isinstance(value, int | float):
        return f"{value:.15g}s"
    return _without_secrets(str(value))


def _without_secrets(text: str) -> str:
    """Hides join strings, and all of a URL but its scheme and its host: even a path may have a token."""
    scheme, is_url, rest = without_join_strings(text).partition("://")
    if not is_url:
        return scheme
    authority, *after_authority = re.split("[/?#]", rest, maxsplit=1)
    if "@" in rest:
        # A password may contain a slash, so it is not known where the host begins.
        return f"{scheme}://CLASSIFIED"
    return f"{scheme}://{authority}/…" if any(after_authority) else f"{scheme}://{authority}"


class FlagSources:
    """The sources of a process's flags. Only the file can change, so each `read` parses it again.

    `role` is "master" or "agent". `options` is the parsed command line, with an attribute for every flag,
    even one that has its default. `given_flags` names the flags that the user has typed.
    Raises: UsageError for an invalid variable.
    """

    def __init__(
        self,
        role: str,
        flags: Iterable[Flag],
        options: Any,
        given_flags: Iterable[str],
        environment: Mapping[str, str] = os.environ,
    ) -> None:
        self.flags = _by_name(flags)
        # Messages about variables that have the role's prefix, such as ORCHESTRA_AGENT_, but name no flag.
        self.warnings: list[str] = []
        self._options = options
        self._command_line = {name: _Value(getattr(options, name.replace("-", "_"))) for name in given_flags}
        self._variables = dict(self._read_variables(FLAG_VARIABLE_PREFIXES[role], environment))
        self._has_join_variable = bool(environment.get(JOIN_VARIABLE))
        # The path of the configuration file, or "".
        self.path: str = (self._variables | self._command_line).get("config", _Value("")).value

    def read(self) -> MergedFlags:
        """Reads the file, and merges the sources. Blocks. Raises: UsageError."""
        from_file = _validated_entries(self.flags, _read_file(self.path)) if self.path else {}
        # ORCHESTRA_JOIN must override the file. But the commands use that variable only as a fallback, when
        # the merged flags have no join string. So drop the file's join string.
        values = _without_join(from_file) if self._has_join_variable else from_file
        for higher in (self._variables, self._command_line):
            # A join string replaces one from a lower source even if that is in the other flag: --token on the
            # command line overrides `join` in the file.
            has_join_string = _without_join(higher) != higher
            if has_join_string:
                values = _without_join(values)
            values = values | higher
        found = {name.replace("-", "_"): each.value for name, each in values.items()}
        options = SimpleNamespace(**vars(self._options) | found)
        overridden_keys = (
            name for name in from_file if name not in values or values[name].value != from_file[name].value
        )
        return MergedFlags(
            options, {name: each.origin for name, each in values.items()}, tuple(overridden_keys)
        )

    def _read_variables(self, prefix: str, environment: Mapping[str, str]) -> Iterator[tuple[str, _Value]]:
        known = {prefix + flag.attribute.upper(): flag for flag in self.flags.values()}
        for variable, text in environment.items():
            if not text or not variable.startswith(prefix):
                continue
            flag = known.get(variable)
            origin = f"${variable}"
            if flag is None:
                # Not an error: Kubernetes gives pods a variable such as ORCHESTRA_MASTER_SERVICE_HOST for
                # each Service, so the name of a Service may happen to produce the prefix.
                near = _closest_name(variable.removeprefix(prefix), self.flags)
                hint = f", did you mean ${prefix}{self.flags[near].attribute.upper()}?" if near else ""
                self.warnings.append(f"{origin} names no flag and is ignored{hint}")
            elif flag.name == "reset":
                raise _error(origin, FORBIDDEN_KEYS[flag.name])
            else:
                yield flag.name, _validated_value(flag, text, origin)


def check_values(flags: Iterable[Flag], values: Mapping[str, object], origin: str) -> None:
    """Validates the entries of a configuration file before it is written, possibly on another machine.

    It checks each value separately, and not their combination.

    Raises: UsageError, which starts with `origin`, for an unknown key or a bad value.
    """
    _validated_entries(_by_name(flags), ((origin, str(key), value) for key, value in values.items()))


def _by_name(flags: Iterable[Flag]) -> dict[str, Flag]:
    return {flag.name: flag for flag in (*flags, VERBOSITY)}


def _error(origin: str, message: str) -> UsageError:
    return UsageError(without_join_strings(f"{origin}: {message}" if origin else message))


def _as_list(value: Any) -> list[Any]:
    return list(value) if isinstance(value, list | tuple) else [value]


def _without_join(values: Mapping[str, _Value]) -> dict[str, _Value]:
    return {
        name: each
        for name, each in values.items()
        if name not in _JOIN_FLAGS or not is_join_string(",".join(_as_list(each.value)))
    }


def _validated_entries(
    flags: Mapping[str, Flag], entries: Iterable[tuple[str, str, object]]
) -> dict[str, _Value]:
    """Converts and validates entries, each an origin, a key and a value. Empty values count as unset."""
    found = {}
    for origin, key, value in entries:
        if key in _RETIRED_KEYS:
            continue
        if key not in flags:
            raise _error(origin, _unknown_key_message(key, flags))
        if key in FORBIDDEN_KEYS:
            raise _error(origin, FORBIDDEN_KEYS[key])
        if value not in (None, "", [], {}):
            found[key] = _validated_value(flags[key], value, origin)
    return found


def _closest_name(word: str, names: Iterable[str]) -> str:
    import difflib

    return "".join(difflib.get_close_matches(word.lower().replace("_", "-"), names, n=1, cutoff=0.7))


def _unknown_key_message(key: str, names: Iterable[str]) -> str:
    near = _closest_name(key, names)
    # Show the key only if it looks harmless: in `token:SECRET`, with the space missing, the key includes the
    # secret.
    shown = f' "{key}"' if re.fullmatch(r"[A-Za-z_-]+", key) and (near or len(key) < 16) else ""
    return f"unknown key{shown}" + (f', did you mean "{near}"?' if near else ": keys are the names of flags")


def _validated_value(flag: Flag, written: object, origin: str) -> _Value:
    try:
        value = _convert(flag, written)
        if flag.check is not None and value:
            flag.check(value)
    except (ValueError, UsageError) as error:
        message = str(error)
        raise _error(origin, message if f"--{flag.name}" in message else f"{flag.name}: {message}") from None
    return _Value(value, origin)


def _convert(flag: Flag, written: object) -> Any:
    # Flags of these two types may be repeated. `parse_flag_value` also splits a "list" value at commas.
    if flag.type not in ("list", "array"):
        return parse_flag_value(flag, _text(written))
    if isinstance(written, Mapping):
        # A list of pairs, such as labels, may be written as a map.
        if not flag.pair_separator:
            raise ValueError("takes a list, not a map")
        return [f"{_text(key)}{flag.pair_separator}{_text(value)}" for key, value in written.items()]
    return [part for each in _as_list(written) for part in _as_list(parse_flag_value(flag, _text(each)))]


def _text(written: object) -> str:
    if isinstance(written, Mapping | list | tuple):
        raise ValueError("takes a single value, not a list or a map")
    if isinstance(written, bool):
        return str(written).lower()
    text = "" if written is None else str(written).strip()
    if not text.isprintable():
        # Pasted text may have a no-break space or the like. Characters up to U+009F are control characters.
        if invisible := next((each for each in text if each > "\x9f" and not each.isprintable()), ""):
            raise ValueError(f"has the space or invisible character U+{ord(invisible):04X}: type it again")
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
    """Returns the origin, the key and the value of each entry of a configuration file.

    A child process parses it, so that the long-running process does not load a YAML parser.
    """
    try:
        parser = subprocess.run(
            [sys.executable, "-P", "-m", "orchestra.hosts.services.flag_file"],
            input=_read_bytes(path),
            capture_output=True,
            timeout=_PARSE_TIMEOUT_SECONDS,
            check=True,
        )
    except (OSError, subprocess.SubprocessError) as error:
        raise _error(path, f"the configuration cannot be parsed: {error}") from None
    answer = json.loads(parser.stdout)
    if "error" in answer:
        raise _error(f"{path}:{answer['line']}", answer["error"])
    return [(f"{path}:{line}", key, value) for line, key, value in answer["entries"]]
