"""What all steps of loading one Compose project share: its files, its limits, and the problems so far.

A step records an error with `error` and continues, so that the user sees many errors at once. The loader
calls `raise_errors` before a step that would only report their consequences.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NoReturn

from orchestra.features.compose.loading.paths import Paths
from orchestra.features.compose.loading.readers import STANDARD_INPUT, Reader
from orchestra.features.compose.project import ComposeError, KeyPath, Problem
from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import Location, Unreadable

ERRORS_MAX = 50
WARNINGS_MAX = 200
# With more known names than this, a typo gets no suggestion, because the search is slow.
_SUGGESTION_CANDIDATES_MAX = 200
# The location of a value that is in no file, such as a project name from the command line.
NOWHERE = Location("")
_MESSAGE_LENGTH_MAX = 500


@dataclass(frozen=True, slots=True)
class Limits:
    """Bounds the time and memory of one load. Each limit is a total, so a repeated value counts each time."""

    # Scalars, lists and mappings, after aliases, `extends`, `include` and port ranges have been expanded.
    values: int = 250_000
    # The text of the files, plus the text that those expansions and variables add.
    characters: int = 16 * 2**20
    # How many times a file is read.
    files: int = 2000


class LoadContext:
    """The state of one call of `load_project`."""

    def __init__(self, reader: Reader, environment: Mapping[str, str], limits: Limits) -> None:
        self.reader = reader
        home = environment.get("HOME" if reader.working_directory.startswith("/") else "USERPROFILE", "")
        self.paths = Paths(reader.working_directory, home)
        self._limits = limits
        self._values = 0
        self._characters = 0
        self._files = 0
        # The keys are the location and the message, so an error in a YAML anchor is reported only once.
        self._errors: dict[tuple[Location, str], Problem] = {}
        # Repeated errors count too, because each may have caused a slow search for a suggestion.
        self._error_count = 0
        self._warnings: dict[tuple[Location, str], Problem] = {}
        # The names of the unset variables that have already caused a warning.
        self.unset_variables = set[str]()
        # The value for `Project.relative_paths`.
        self.relative_paths: dict[str, str] = {}
        # The value for `Project.contents`.
        self.contents: dict[str, bytes] = {}

    @property
    def warnings(self) -> tuple[Problem, ...]:
        return tuple(self._warnings.values())

    def warn(self, location: Location, message: str, path: KeyPath = ()) -> None:
        if len(self._warnings) < WARNINGS_MAX:
            self._warnings.setdefault((location, message), Problem(location, _one_short_line(message), path))

    def error(self, location: Location, message: str, path: KeyPath = ()) -> None:
        """Records an error. Raises ComposeError when there are too many to continue."""
        self._errors.setdefault((location, message), Problem(location, _one_short_line(message), path))
        self._error_count += 1
        if self._error_count >= ERRORS_MAX:
            last = Problem(NOWHERE, f"{ERRORS_MAX} errors or more: the rest was not checked")
            raise ComposeError([*self._sorted_errors(), last], self.warnings)

    def fail(self, location: Location, message: str, path: KeyPath = ()) -> NoReturn:
        """Raises ComposeError for an error after which loading cannot continue."""
        self.error(location, message, path)
        raise ComposeError(self._sorted_errors(), self.warnings) from None

    def raise_errors(self) -> None:
        """Raises ComposeError if an error has been recorded."""
        if self._errors:
            raise ComposeError(self._sorted_errors(), self.warnings)

    def _sorted_errors(self) -> list[Problem]:
        return sorted(self._errors.values(), key=lambda problem: problem.location)

    def count_against_limits(self, location: Location, *, values: int = 0, characters: int = 0) -> None:
        """Adds to the totals that `Limits` bounds. Raises ComposeError if a total exceeds its limit."""
        self._values += values
        self._characters += characters
        if self._values > self._limits.values:
            self.fail(
                location,
                f"the project has more than {self._limits.values:,} values, "
                "with aliases, extends, include and port ranges expanded",
            )
        if self._characters > self._limits.characters:
            self.fail(
                location,
                f"the project has more than {self._limits.characters:,} characters, "
                "with aliases, extends, include and variables expanded",
            )

    def file_name(self, path: str) -> str:
        """Returns the name by which messages refer to a file."""
        return "standard input" if path == STANDARD_INPUT else self.paths.for_messages(path)

    def read_text(self, path: str, named_at: Location, key_path: KeyPath = ()) -> str:
        """Returns a file's text with Unix line ends. `named_at` is the place that refers to the file."""
        name = self.file_name(path)
        self._files += 1
        if self._files > self._limits.files:
            self.fail(named_at, f"the project reads more than {self._limits.files:,} files", key_path)
        try:
            data = self.reader.read(path, self._limits.characters - self._characters + 1)
        except OSError as error:
            self.fail(named_at, f"cannot read {name}: {error.strerror or error}", key_path)
        self.count_against_limits(Location(name), characters=len(data))
        self.contents[path] = data
        try:
            return decode_text(data)
        except Unreadable as problem:
            self.fail(Location(name, problem.line), problem.message)


def _one_short_line(message: str) -> str:
    """Escapes the line breaks in a message, and cuts out its middle if it quotes a very long value."""
    message = message.replace("\n", "\\n")
    if len(message) <= _MESSAGE_LENGTH_MAX:
        return message
    half = _MESSAGE_LENGTH_MAX // 2
    return f"{message[:half]}…{message[-half:]}"


def suggestion(word: str, known: Mapping[str, object]) -> str:
    """Returns the end of a message, such as `, did you mean "ports"?`, or "" if no known key is similar."""
    from orchestra.objects.codec.suggestions import nearest

    if len(known) > _SUGGESTION_CANDIDATES_MAX:
        return ""
    similar = nearest(word, [name for name in known if len(name) <= 64])
    return f', did you mean "{similar}"?' if similar else ""
