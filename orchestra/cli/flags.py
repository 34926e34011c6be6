"""Parses command-line flags as kubectl does, and defines the flags that several commands share.

argparse is not used, because it supports neither `--watch=false` nor flags between positional arguments, and
takes longer to import.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from types import SimpleNamespace
from typing import Any, Literal, NamedTuple

from orchestra.base.errors import UsageError
from orchestra.base.units import NS_PER_SECOND

FlagType = Literal["string", "bool", "int", "duration", "list", "array", "level"]

_TRUE = {"true", "t", "1", "yes"}
_FALSE = {"false", "f", "0", "no"}
# Not compiled at import, because most command lines have no duration.
_DURATION = r"([0-9]+(?:\.[0-9]+)?)(ns|us|µs|ms|s|m|h)"
_SECONDS_MAX = (1 << 63) / NS_PER_SECOND
_SECONDS_PER_UNIT = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}


class Flag(NamedTuple):
    """The definition of one flag."""

    # The long name, without dashes.
    name: str
    help: str
    # The letter of the short form, or "".
    short: str = ""
    # A "list" may be repeated and is split at commas. An "array" may only be repeated. A "level" takes a
    # number (`-v=3`), or counts its repetitions (`-vv`). A "duration" is parsed to seconds.
    type: FlagType = "string"
    # None stands for the type's empty value.
    default: Any = None
    # The value if the flag appears without one (`--dry-run`). None if a value is required.
    implied_value: str | None = None
    choices: tuple[str, ...] = ()
    # The width of an "int" or "level", as a signed integer. Values outside of that range are rejected.
    bits: int = 32
    # The flags of the daemons, `orchestra master` and `orchestra agent`, can also be set in a YAML file.
    # With a separator, that file may give a "list" as a map: with "=", {a: b} stands for the item "a=b".
    pair_separator: str = ""
    # Validates a value from that YAML file or from an environment variable. Raises: ValueError, UsageError.
    # It must not inspect the local machine (its paths, say), because the file may be meant for another one.
    check: Callable[[Any], object] | None = None
    # With `implied_value`, and in place of `choices` if the command validates the value itself.
    usual_values: tuple[str, ...] = ()

    @property
    def attribute(self) -> str:
        """The name of the flag's attribute in the parsed options."""
        return self.name.replace("-", "_")

    @property
    def default_value(self) -> Any:
        """The flag's value if it is not given."""
        if self.default is not None:
            return self.default
        return {"bool": False, "int": 0, "duration": 0.0, "list": [], "array": [], "level": 0}.get(
            self.type, ""
        )


class ParsedArguments:
    """The result of parsing a command line."""

    def __init__(self, options: SimpleNamespace) -> None:
        # Has an attribute with the value of each flag, given or not.
        self.options = options
        # The positional arguments.
        self.arguments: list[str] = []
        # The arguments after `--`, or None if there is no `--`.
        self.trailing_arguments: list[str] | None = None
        # The long names of the flags that appear on the command line.
        self.given_flags: set[str] = set()
        # The given flags whose value a repetition has replaced.
        self.overridden_flags: set[str] = set()
        # Each flag, as typed, that needs no value and is followed by a possible one, with that argument.
        self.detached_values: list[tuple[str, str]] = []


def parse_duration(text: str) -> float:
    """Parses a duration such as `90s`, `1m30s`, `500ms`, `2h` or `90`, and returns it in seconds.

    Raises: ValueError for other texts, and for more than a Go duration can hold.
    """
    seconds = _parse_seconds(text)
    if abs(seconds) > _SECONDS_MAX:
        raise ValueError("must be less than 292 years")
    return seconds


def _parse_seconds(text: str) -> float:
    sign, body = (-1.0, text[1:]) if text.startswith("-") else (1.0, text)
    if re.fullmatch(r"[0-9]+(\.[0-9]+)?", body):
        return sign * float(body)
    if not re.fullmatch(f"(?:{_DURATION})+", body):
        raise ValueError(f'"{text}" is not a duration: write it like 30s, 5m or 1h30m')
    return sign * sum(float(number) * _SECONDS_PER_UNIT[unit] for number, unit in re.findall(_DURATION, body))


def _convert(flag: Flag, spelling: str, text: str) -> Any:
    try:
        return parse_flag_value(flag, text)
    except ValueError as error:
        raise UsageError(f'invalid argument "{text}" for "{spelling}": {error}') from None


def parse_flag_value(flag: Flag, text: str) -> Any:
    """Converts a text to a value of the flag's type. Raises: ValueError."""
    if flag.type == "bool":
        lowered = text.lower()
        if lowered not in _TRUE | _FALSE:
            raise ValueError("must be true or false")
        return lowered in _TRUE
    if flag.type in ("int", "level"):
        if not re.fullmatch(r"[+-]?[0-9]{1,99}", text):
            raise ValueError("must be a whole number")
        number = int(text)
        bound = 1 << (flag.bits - 1)
        if not -bound <= number < bound:
            raise ValueError(f"must be between {-bound} and {bound - 1}")
        return number
    if flag.type == "duration":
        return parse_duration(text)
    if flag.type == "list":
        return _split_list(text)
    if flag.choices and text not in flag.choices:
        raise ValueError(f"must be one of {', '.join(flag.choices)}")
    return text


def _split_list(text: str) -> list[str]:
    """Splits at commas, except within double quotes, as kubectl does."""
    if '"' not in text:
        return [part for part in text.split(",") if part]
    import csv

    try:
        (row,) = csv.reader([text], strict=True)
    except (csv.Error, ValueError):
        raise ValueError("put an item that has a comma in double quotes, as in '\"a,b\",c'") from None
    return [part for part in row if part]


class _Parser:
    """Collects the flags of one command line in `parsed`.

    In its methods, `spelling` is the flag as it was typed (for errors), and `rest` has the arguments that
    follow the flag. Those that return a number return how many of these arguments they have consumed.
    """

    def __init__(self, flags: Iterable[Flag]) -> None:
        self.long = {flag.name: flag for flag in flags}
        # Of two flags with the same letter the first has it, so that a command can redefine a global one.
        self.short = {flag.short: flag for flag in reversed(self.long.values()) if flag.short}
        options = SimpleNamespace()
        for flag in self.long.values():
            default = flag.default_value
            setattr(options, flag.attribute, list(default) if isinstance(default, list) else default)
        self.parsed = ParsedArguments(options)

    def set(self, flag: Flag, spelling: str, text: str) -> None:
        value = _convert(flag, spelling, text)
        options = self.parsed.options
        is_repeated = flag.name in self.parsed.given_flags
        if flag.type in ("list", "array"):
            before = getattr(options, flag.attribute) if is_repeated else []
            value = [*before, *(value if flag.type == "list" else [value])]
        elif is_repeated and flag.type != "level" and value != getattr(options, flag.attribute):
            self.parsed.overridden_flags.add(flag.name)
        setattr(options, flag.attribute, value)
        self.parsed.given_flags.add(flag.name)

    def consume(self, flag: Flag, spelling: str, attached: str | None, rest: Sequence[str]) -> int:
        """Sets a flag. `attached` is the value within the same argument (`--a=b`, `-ab`), if there is one."""
        if attached is not None:
            self.set(flag, spelling, attached)
            return 0
        if flag.type == "bool" or flag.implied_value is not None:
            if rest and rest[0] in ("true", "false", *flag.choices, *flag.usual_values):
                self.parsed.detached_values.append((spelling, rest[0]))
            self.set(flag, spelling, flag.implied_value or "true")
            return 0
        if flag.type == "level":
            if rest and rest[0].isdecimal():
                self.set(flag, spelling, rest[0])
                return 1
            self.set(flag, spelling, str(getattr(self.parsed.options, flag.attribute) + 1))
            return 0
        if not rest:
            raise UsageError(f"flag needs an argument: {spelling}")
        self.set(flag, spelling, rest[0])
        return 1

    def long_flag(self, word: str, rest: Sequence[str]) -> int:
        name, equals, value = word[2:].partition("=")
        flag = self.long.get(name)
        if flag is None:
            from orchestra.cli.kubectl import FLAGS

            if name in FLAGS:
                raise UsageError(f"there is no --{name}: {FLAGS[name]}")
            import difflib

            suggestions = difflib.get_close_matches(name, self.long, n=1, cutoff=0.7)
            raise UsageError(
                f"unknown flag: --{name}" + (f", did you mean --{suggestions[0]}?" if suggestions else "")
            )
        return self.consume(flag, f"--{name}", value if equals else None, rest)

    def short_flags(self, word: str, rest: Sequence[str]) -> int:
        letters = word[1:]
        while letters:
            letter, letters = letters[0], letters[1:]
            flag = self.short.get(letter)
            if flag is None:
                raise UsageError(f"unknown shorthand flag: '{letter}' in {word}")
            if letters.startswith("="):
                return self.consume(flag, f"-{letter}", letters[1:], rest)
            # A flag without a value may be followed by more flags, as in `-it`.
            takes_no_value = flag.type == "bool" or (flag.type == "level" and not letters.isdigit())
            if not letters or not takes_no_value:
                return self.consume(flag, f"-{letter}", letters or None, rest)
            self.consume(flag, f"-{letter}", None, ())
        return 0


def parse(flags: Iterable[Flag], arguments: Sequence[str]) -> ParsedArguments:
    """Parses the flags and arguments of a command.

    Raises: UsageError for an unknown flag, and for a missing or invalid value.
    """
    parser = _Parser(flags)
    position = 0
    while position < len(arguments):
        word = arguments[position]
        position += 1
        if word == "--":
            parser.parsed.trailing_arguments = list(arguments[position:])
            break
        if word.startswith("--"):
            position += parser.long_flag(word, arguments[position:])
        elif word.startswith("-") and len(word) > 1:
            position += parser.short_flags(word, arguments[position:])
        else:
            parser.parsed.arguments.append(word)
    return parser.parsed


def split_verb(flags: Sequence[Flag], arguments: Sequence[str]) -> tuple[str, list[str]]:
    """Returns the first positional argument (the verb, or "" if there is none), and all other arguments.

    `flags` are those that may precede the verb. They are needed to distinguish a flag's value from the verb.
    """
    flags_with_values = {
        f"--{flag.name}"
        for flag in flags
        if flag.type not in ("bool", "level") and flag.implied_value is None
    }
    flags_with_values |= {
        f"-{flag.short}" for flag in flags if flag.short and flag.type not in ("bool", "level")
    }
    levels = [flag for flag in flags if flag.type == "level"]
    level_flags = {f"--{flag.name}" for flag in levels} | {f"-{flag.short}" for flag in levels if flag.short}
    position = 0
    while position < len(arguments):
        word = arguments[position]
        if word == "--":
            break
        if not word.startswith("-") or word == "-":
            return word, [*arguments[:position], *arguments[position + 1 :]]
        position += 1
        # The number after a flag of type "level" is optional: `-v 2 get`, or `-v get`.
        has_level = word in level_flags and position < len(arguments) and arguments[position].isdecimal()
        if word in flags_with_values or has_level:
            position += 1
    return "", list(arguments)


VERBOSITY = Flag("v", "Print the causes of errors. -v=2 also logs requests.", "v", type="level")
# Every command takes these.
GLOBAL_FLAGS: tuple[Flag, ...] = (
    Flag(
        "server",
        "The masters' addresses (HOST:PORT,...; default: $ORCHESTRA_SERVER, or the context's).",
        "s",
    ),
    Flag("namespace", "The namespace of this request.", "n"),
    Flag("context", "The context of the configuration file to use."),
    Flag("token", "The bearer token to authenticate with (default: $ORCHESTRA_TOKEN, or the context's)."),
    Flag(
        "certificate-authority",
        "A file with the cluster's CA certificate (default: $ORCHESTRA_CA_FILE, or the context's).",
    ),
    Flag("client-certificate", "A file with the client certificate to authenticate with."),
    Flag("client-key", "A file with the private key of --client-certificate."),
    Flag("as", "Act as this user, or as system:serviceaccount:NAMESPACE:NAME."),
    Flag("as-group", "With --as: a group of that user; may be repeated.", type="array"),
    Flag(
        "request-timeout",
        "How long to wait for one response. 0 means the default: 10s for a read, and 40s for a write.",
        type="duration",
    ),
    VERBOSITY,
    Flag("help", "Show this help.", "h", type="bool"),
)

FILENAME = Flag(
    "filename", "A file, a folder, a URL, or - for standard input; may be repeated.", "f", type="list"
)
KUSTOMIZE = Flag(
    "kustomize", "A folder with a kustomization.yaml, in place of -f. It needs kustomize or kubectl.", "k"
)
RECURSIVE = Flag("recursive", "Also read the folders inside a folder given with -f.", "R", type="bool")
SELECTOR = Flag("selector", "Only objects whose labels match (a=b,c!=d,e in (f,g),!h).", "l")
FIELD_SELECTOR = Flag(
    "field-selector", "Only objects whose fields match (spec.nodeName=n1,status.phase!=Running)."
)
ALL_NAMESPACES = Flag("all-namespaces", "In all namespaces.", "A", type="bool")
ALL = Flag("all", "All objects of the kinds named, in the namespace.", type="bool")
DRY_RUN = Flag(
    "dry-run",
    "client: only print what would be sent; server: send it, and store nothing.",
    default="none",
    implied_value="client",
    choices=("none", "client", "server"),
)
OUTPUT = Flag(
    "output",
    "Output: json, yaml, kyaml, name, jsonpath=TEMPLATE, go-template=TEMPLATE, custom-columns=SPEC, or wide.",
    "o",
)
NO_HEADERS = Flag("no-headers", "Print no header line.", type="bool")
SHOW_MANAGED_FIELDS = Flag(
    "show-managed-fields", "Keep metadata.managedFields in json and yaml.", type="bool"
)
QUIET = Flag("quiet", "Print only the container's output, and no hints.", "q", type="bool")
FIELD_MANAGER = Flag("field-manager", "The name of the field manager that owns the changed fields.")
VALIDATE = Flag(
    "validate",
    "strict or true: an unknown field is an error. warn, ignore or false: it is left out, with a warning.",
    default="strict",
    implied_value="strict",
)
# The next four flags are for the long-running processes: masters and agents.
IMAGES = Flag(
    "images",
    "auto: containers run from their images if the node can use Linux namespaces. ignore: images are not "
    "used, and a container's command runs from the node's own file system.",
    default="auto",
    choices=("auto", "ignore"),
)
REGISTRIES = Flag(
    "registries",
    "The file with mirrors and credentials of registries, as k3s' registries.yaml.",
    default="/etc/orchestra/registries.yaml",
)
NETWORK = Flag(
    "network",
    "auto: each pod gets its own IP address if the machine supports that. vxlan: the same, but pod traffic "
    "between nodes always goes through a VXLAN tunnel. host: pods get no IP addresses of their own, and use "
    "the node's network.",
    default="auto",
    choices=("auto", "vxlan", "host"),
)
METRICS_LISTEN = Flag(
    "metrics-listen", "The address on which to serve /metrics for Prometheus (HOST:PORT; default: none)."
)
# The remaining flags are for `orchestra master` and `orchestra up`.
NODE_LEASE = Flag(
    "node-lease",
    "Replace the StatefulSet pods of a silent node after this time, such as 30s, instead of after about five "
    "minutes. A node stops these pods when it has reached no master for two thirds of the time, even if only "
    "the masters are down. Above 1,000 nodes, the time is extended by up to 90 seconds.",
    type="duration",
)
NODE_EVICTION_GRACE = Flag(
    "node-eviction-grace",
    "Evict the pods of a silent node after this time, although they may still be running. Without this flag, "
    "stateless pods get temporary replicas at once, and pods are evicted after five minutes. With it, "
    "StatefulSet pods also wait for the masters' --node-lease, which is then 30s unless you set it.",
    type="duration",
)
INSECURE = Flag(
    "insecure",
    "Start a new cluster in insecure (open) mode: no TLS, and every client may do everything.",
    type="bool",
)
