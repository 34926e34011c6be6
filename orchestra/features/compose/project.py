"""The result of loading Compose files: a `Project`, or a `ComposeError` that lists the problems."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

from orchestra.features.compose.model import Model, Volume
from orchestra.objects.syntax.tree import Location

# The keys and list indexes that lead to a value, such as ("services", "web", "ports", 0).
KeyPath: TypeAlias = tuple[str | int, ...]


@dataclass(frozen=True, slots=True)
class Problem:
    """An error or a warning. str() is `compose.yaml:14: services.web.ports[0]: MESSAGE`."""

    location: Location
    message: str
    # The key that the problem is about, if there is one.
    path: KeyPath = ()

    def __str__(self) -> str:
        parts = (str(self.location), render_key_path(self.path), self.message)
        return ": ".join(part for part in parts if part)


class ComposeError(Exception):
    """A project cannot be loaded or converted. str() has one line for each problem."""

    def __init__(self, problems: Iterable[Problem], warnings: Iterable[Problem] = ()) -> None:
        self.problems = tuple(problems)
        # The warnings up to that point. Show them too: an unset variable is often the cause of an error.
        self.warnings = tuple(warnings)
        super().__init__(self.problems)

    def __str__(self) -> str:
        return "\n".join(str(problem) for problem in self.problems)


@dataclass(frozen=True, slots=True)
class Project:
    """A Compose project whose files have been read, merged and validated."""

    model: Model
    # The absolute path against which relative paths were resolved.
    directory: str
    # The absolute paths of the Compose files, in the order of merging, without included and extended files.
    files: tuple[str, ...] = ()
    # The variables for interpolation: the caller's environment over those of `.env`. A secret or a config
    # with the key `environment` takes its content from here.
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)
    # For each service with `env_file`: the names of the variables whose values come from those files.
    env_file_variables: Mapping[str, frozenset[str]] = field(default_factory=dict)
    # The active profiles.
    profiles: tuple[str, ...] = ()
    # The services that the files define but the model lacks, because of their profiles or a selection.
    disabled_services: tuple[str, ...] = ()
    # The top-level volumes that the files define but the model lacks, because none of its services uses them.
    unused_volumes: Mapping[str, Volume] = field(default_factory=dict, repr=False)
    warnings: tuple[Problem, ...] = ()
    # For each absolute path in the model that was written as a relative path or with `~`: that text.
    relative_paths: Mapping[str, str] = field(default_factory=dict, repr=False)
    # The files that loading has read, by absolute path. "-" is standard input.
    contents: Mapping[str, bytes] = field(default_factory=dict, repr=False, compare=False)
    # The absolute paths of all env_files, secrets and configs, also those of disabled services.
    named_files: tuple[str, ...] = field(default=(), repr=False, compare=False)
    # Where each value of the model was written. Use `locate`.
    locations: Mapping[KeyPath, Location] = field(default_factory=dict, repr=False, compare=False)

    @property
    def name(self) -> str:
        return self.model["name"]

    def locate(self, *path: str | int) -> Location:
        """Returns the file and line of a value of the model, as in `locate("services", "web", "ports", 0)`.

        For a default or a missing key, it returns the location of the closest enclosing value.
        """
        for length in range(len(path), -1, -1):
            location = self.locations.get(path[:length])
            if location is not None:
                return location
        return Location(self.files[0] if self.files else "")

    def is_substituted(self, *path: str | int) -> bool:
        """Whether a value of the model may contain that of a variable, and so may be a secret."""
        return bool(self.locate(*path).template)

    def problem(self, path: KeyPath, message: str) -> Problem:
        """Returns a problem that is located at a value of the model."""
        return Problem(self.locate(*path), message, path)


def render_key_path(path: KeyPath) -> str:
    """Returns a path as messages show it, such as `services.web.ports[0]`."""
    steps = (f"[{step}]" if isinstance(step, int) else f".{step}" for step in path)
    return "".join(steps).removeprefix(".")
