"""Parses flags as kubectl does, and defines those that several verbs share.

argparse has no `--watch=false` and no flags between arguments, and takes longer to import.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from types import SimpleNamespace
from typing import Any, Literal, NamedTuple

from orchestra.base.errors import UsageError
from orchestra.base.units import NS_PER_SECOND

Shape = Literal["string", "bool", "int", "duration", "list", "array", "level"]

_TRUE = {"true", "t", "1", "yes"}
_FALSE = {"false", "f", "0", "no"}
# Compiled when a line has a duration: most have none.
_DURATION = r"([0-9]+(?:\.[0-9]+)?)(ns|us|µs|ms|s|m|h)"
_SECONDS_MAX = (1 << 63) / NS_PER_SECOND
_SECONDS = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}


class Flag(NamedTuple):
    """One flag.

    shape: `list` may repeat and splits at commas, `array` only repeats, `level` counts (`-v`, `-v=3`).
    bare: the value of a flag without one (`--dry-run`); None if it needs one.
    bits: the size of an `int`. pair: what joins key and value in a `list`, which a file may write as a map.
    check: raises ValueError or UsageError for a value in a file or a variable that is wrong on any machine.
    """

    name: str
    help: str
    short: str = ""
    shape: Shape = "string"
    default: Any = None
    bare: str | None = None
    choices: tuple[str, ...] = ()
    bits: int = 32
    pair: str = ""
    check: Callable[[Any], object] | None = None

    @property
    def attribute(self) -> str:
        """Its attribute in the parsed options."""
        return self.name.replace("-", "_")

    @property
    def start(self) -> Any:
        """Its value if it is not given."""
        if self.default is not None:
            return self.default
        return {"bool": False, "int": 0, "duration": 0.0, "list": [], "array": [], "level": 0}.get(
            self.shape, ""
        )


class Parsed:
    """A parsed line.

    trailing: the words after `--`, None without `--`. given: the names of the flags in the line.
    """

    def __init__(self, options: SimpleNamespace) -> None:
        self.options = options
        self.words: list[str] = []
        self.trailing: list[str] | None = None
        self.given: set[str] = set()


def parse_duration(text: str) -> float:
    """The seconds of `90s`, `1m30s`, `500ms`, `2h` or `90`.

    Raises: ValueError for other texts, and for more than a Go duration can hold.
    """
    seconds = _seconds(text)
    if abs(seconds) > _SECONDS_MAX:
        raise ValueError("must be less than 292 years")
    return seconds


def _seconds(text: str) -> float:
    sign, body = (-1.0, text[1:]) if text.startswith("-") else (1.0, text)
    if re.fullmatch(r"[0-9]+(\.[0-9]+)?", body):
        return sign * float(body)
    if not re.fullmatch(f"(?:{_DURATION})+", body):
        raise ValueError(f'"{text}" is no duration: write it like 30s, 5m or 1h30m')
    return sign * sum(float(number) * _SECONDS[unit] for number, unit in re.findall(_DURATION, body))


def _convert(flag: Flag, shown: str, text: str) -> Any:
    try:
        return value_of(flag, text)
    except ValueError as error:
        raise UsageError(f'invalid argument "{text}" for "{shown}": {error}') from None


def value_of(flag: Flag, text: str) -> Any:
    """What a text means for a flag. Raises: ValueError."""
    if flag.shape == "bool":
        lowered = text.lower()
        if lowered not in _TRUE | _FALSE:
            raise ValueError("must be true or false")
        return lowered in _TRUE
    if flag.shape in ("int", "level"):
        if not re.fullmatch(r"[+-]?[0-9]{1,99}", text):
            raise ValueError("must be a whole number")
        number = int(text)
        bound = 1 << (flag.bits - 1)
        if not -bound <= number < bound:
            raise ValueError(f"must be between {-bound} and {bound - 1}")
        return number
    if flag.shape == "duration":
        return parse_duration(text)
    if flag.shape == "list":
        return _parts(text)
    if flag.choices and text not in flag.choices:
        raise ValueError(f"must be one of {', '.join(flag.choices)}")
    return text


def _parts(text: str) -> list[str]:
    """Splits at commas, except within double quotes, as kubectl does."""
    if '"' not in text:
        return [part for part in text.split(",") if part]
    import csv

    try:
        (row,) = csv.reader([text], strict=True)
    except (csv.Error, ValueError):
        raise ValueError("a part with a comma stands in double quotes, as in '\"a,b\",c'") from None
    return [part for part in row if part]


class _Parser:
    def __init__(self, flags: Iterable[Flag]) -> None:
        self.long = {flag.name: flag for flag in flags}
        self.short = {flag.short: flag for flag in self.long.values() if flag.short}
        options = SimpleNamespace()
        for flag in self.long.values():
            start = flag.start
            setattr(options, flag.attribute, list(start) if isinstance(start, list) else start)
        self.parsed = Parsed(options)

    def set(self, flag: Flag, shown: str, text: str) -> None:
        value = _convert(flag, shown, text)
        options = self.parsed.options
        if flag.shape in ("list", "array"):
            before = getattr(options, flag.attribute) if flag.name in self.parsed.given else []
            value = [*before, *(value if flag.shape == "list" else [value])]
        setattr(options, flag.attribute, value)
        self.parsed.given.add(flag.name)

    def take(self, flag: Flag, shown: str, attached: str | None, rest: Sequence[str]) -> int:
        """Sets the flag. Returns how many words of `rest` are its value."""
        if attached is not None:
            self.set(flag, shown, attached)
            return 0
        if flag.shape == "bool":
            self.set(flag, shown, "true")
            return 0
        if flag.shape == "level":
            if rest and rest[0].isdecimal():
                self.set(flag, shown, rest[0])
                return 1
            self.set(flag, shown, str(getattr(self.parsed.options, flag.attribute) + 1))
            return 0
        if flag.bare is not None:
            self.set(flag, shown, flag.bare)
            return 0
        if not rest:
            raise UsageError(f"flag needs an argument: {shown}")
        self.set(flag, shown, rest[0])
        return 1

    def long_flag(self, word: str, rest: Sequence[str]) -> int:
        name, equals, value = word[2:].partition("=")
        flag = self.long.get(name)
        if flag is None:
            from orchestra.cli.kubectl import FLAGS

            if name in FLAGS:
                raise UsageError(f"there is no --{name}: {FLAGS[name]}")
            import difflib

            near = difflib.get_close_matches(name, self.long, 1, 0.7)
            raise UsageError(f"unknown flag: --{name}" + (f", did you mean --{near[0]}?" if near else ""))
        return self.take(flag, f"--{name}", value if equals else None, rest)

    def short_flags(self, word: str, rest: Sequence[str]) -> int:
        letters = word[1:]
        while letters:
            letter, letters = letters[0], letters[1:]
            flag = self.short.get(letter)
            if flag is None:
                if letter == "k":
                    return self.long_flag("--kustomize", rest)
                raise UsageError(f"unknown shorthand flag: '{letter}' in {word}")
            if letters.startswith("="):
                return self.take(flag, f"-{letter}", letters[1:], rest)
            counts = flag.shape in ("bool", "level") and not (flag.shape == "level" and letters.isdigit())
            if not letters or not counts:
                return self.take(flag, f"-{letter}", letters or None, rest)
            self.take(flag, f"-{letter}", None, ())
        return 0


def parse(flags: Iterable[Flag], arguments: Sequence[str]) -> Parsed:
    """Parses the flags and arguments of a command.

    Raises: UsageError for an unknown flag, and for a missing or invalid value.
    """
    parser = _Parser(flags)
    position = 0
    while position < len(arguments):
        word = arguments[position]
        position += 1
        if word == "--":
            parser.parsed.trailing = list(arguments[position:])
            break
        if word.startswith("--"):
            position += parser.long_flag(word, arguments[position:])
        elif word.startswith("-") and len(word) > 1:
            position += parser.short_flags(word, arguments[position:])
        else:
            parser.parsed.words.append(word)
    return parser.parsed


def split_verb(flags: Iterable[Flag], arguments: Sequence[str]) -> tuple[str, list[str]]:
    """The verb, "" if there is none, and the other words. The flags before it are the global ones."""
    taking = {f"--{flag.name}" for flag in flags if flag.shape not in ("bool", "level") and flag.bare is None}
    taking |= {f"-{flag.short}" for flag in flags if flag.short and flag.shape not in ("bool", "level")}
    position = 0
    while position < len(arguments):
        word = arguments[position]
        if word == "--":
            break
        if not word.startswith("-") or word == "-":
            return word, [*arguments[:position], *arguments[position + 1 :]]
        position += 2 if word in taking else 1
    return "", list(arguments)


VERBOSITY = Flag("v", "Print more: the cause of errors; -v=2 also logs requests.", "v", shape="level")
GLOBALS: tuple[Flag, ...] = (
    Flag(
        "server",
        "The master's address, HOST:PORT, several with commas (else $ORCHESTRA_SERVER, or the context's).",
        "s",
    ),
    Flag("namespace", "The namespace of this request.", "n"),
    Flag("context", "The context of the configuration file to use."),
    Flag("token", "The bearer token to call with (else $ORCHESTRA_TOKEN, or the context's)."),
    Flag(
        "certificate-authority",
        "A file with the cluster's authority (else $ORCHESTRA_CA_FILE, or the context's).",
    ),
    Flag("client-certificate", "A file with the certificate to call with."),
    Flag("client-key", "A file with the key of that certificate."),
    Flag("as", "Act as this user, or as system:serviceaccount:NAMESPACE:NAME."),
    Flag("as-group", "With --as: a group of that user; may be repeated.", shape="array"),
    Flag(
        "request-timeout", "How long to wait for one answer (0: 10s, or 40s for a write).", shape="duration"
    ),
    VERBOSITY,
    Flag("help", "Show this help.", "h", shape="bool"),
)

FILENAME = Flag(
    "filename", "A file, a folder, a URL, or - for standard input; may be repeated.", "f", shape="list"
)
RECURSIVE = Flag("recursive", "Also read the folders inside a folder given with -f.", "R", shape="bool")
SELECTOR = Flag("selector", "Only objects whose labels match (a=b,c!=d,e in (f,g),!h).", "l")
FIELD_SELECTOR = Flag(
    "field-selector", "Only objects whose fields match (spec.nodeName=n1,status.phase!=Running)."
)
ALL_NAMESPACES = Flag("all-namespaces", "In all namespaces.", "A", shape="bool")
ALL = Flag("all", "All objects of the kinds named, in the namespace.", shape="bool")
DRY_RUN = Flag(
    "dry-run",
    "client: only print what would be sent; server: send it, and store nothing.",
    default="none",
    bare="client",
    choices=("none", "client", "server"),
)
OUTPUT = Flag(
    "output",
    "Output: json, yaml, name, jsonpath=TEMPLATE, go-template=TEMPLATE, custom-columns=SPEC, or wide.",
    "o",
)
NO_HEADERS = Flag("no-headers", "Print no header line.", shape="bool")
MANAGED_FIELDS = Flag("show-managed-fields", "Keep metadata.managedFields in json and yaml.", shape="bool")
QUIET = Flag("quiet", "Print only the container's output, and no hints.", "q", shape="bool")
FIELD_MANAGER = Flag("field-manager", "The name under which the change is recorded.")
VALIDATE = Flag(
    "validate",
    "strict or true: an unknown field is a mistake. warn, ignore or false: it is left out, with a warning.",
    default="strict",
    bare="strict",
)
# For masters and agents.
IMAGES = Flag(
    "images",
    "ignore: containers run their command from the node's files even if they name an image.",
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
    "auto: pods have addresses of their own where the machine allows it. vxlan: the same, and their packets "
    "between nodes always take a tunnel. host: pods share the node's network.",
    default="auto",
    choices=("auto", "vxlan", "host"),
)
METRICS_LISTEN = Flag(
    "metrics-listen", "Where Prometheus reads /metrics (HOST:PORT; without it, it is not served)."
)
# For `master` and `up`.
NODE_LEASE = Flag(
    "node-lease",
    "How long a node may be without a master before it stops the pods that must not run twice. They are "
    "replaced only after that. A cluster of more than 1,000 nodes adds up to 90 seconds.",
    shape="duration",
    default=30.0,
)
NODE_EVICTION_GRACE = Flag(
    "node-eviction-grace",
    "How long a node whose agent is lost keeps its pods before they are replaced.",
    shape="duration",
    default=0.4,
)
INSECURE = Flag(
    "insecure",
    "Start a new cluster open: no TLS, and everybody may do everything.",
    shape="bool",
)
