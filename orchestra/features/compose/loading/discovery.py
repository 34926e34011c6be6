"""Finds a project's Compose files, its directory and its variables, as the `docker compose` command does.

Without named files, it honors COMPOSE_FILE, and otherwise searches the working directory and its parents.
`.env` may set COMPOSE_FILE, and the files decide where `.env` is, so `.env` is read both before and after the
search.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from orchestra.features.compose.loading.context import NOWHERE, LoadContext
from orchestra.features.compose.loading.env_files import read_variables
from orchestra.features.compose.loading.readers import STANDARD_INPUT
from orchestra.objects.syntax.tree import Location

# Both are in the order of preference.
DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDE_FILES = (
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
)


@dataclass(frozen=True, slots=True)
class Discovery:
    # Absolute paths, or STANDARD_INPUT.
    files: tuple[str, ...]
    directory: str
    # The caller's environment over the variables of the env files.
    environment: Mapping[str, str]


def discover(
    context: LoadContext,
    files: Sequence[str],
    project_directory: str | None,
    env_files: Sequence[str],
    environment: Mapping[str, str],
) -> Discovery:
    """Returns the files and variables of a project. The arguments are those of `load_project`."""
    working_directory = context.paths.working_directory
    environment = {"PWD": working_directory, **environment}
    env_files = env_files or [name for name in environment.get("COMPOSE_ENV_FILES", "").split(",") if name]
    paths = _absolute(context, files)

    first_directory = _project_directory(context, project_directory, paths)
    if env_files:
        environment = read_variables(context, _absolute(context, env_files), environment, NOWHERE)
    else:
        environment = _with_default_env_file(context, first_directory, environment)

    if not paths and environment.get("COMPOSE_FILE"):
        separator = environment.get("COMPOSE_PATH_SEPARATOR") or (";" if context.paths.is_windows else ":")
        paths = _absolute(context, environment["COMPOSE_FILE"].split(separator))
        for path in paths:
            if path != STANDARD_INPUT and not context.reader.is_file(path):
                context.fail(NOWHERE, f"COMPOSE_FILE names {context.file_name(path)}, which is not a file")
    paths = paths or _search(context, first_directory)

    directory = _project_directory(context, project_directory, paths)
    if directory != first_directory and not env_files:
        environment = _with_default_env_file(context, directory, environment)
    return Discovery(tuple(paths), directory, environment)


def is_enabled(environment: Mapping[str, str], name: str) -> bool:
    """Whether a variable such as COMPOSE_DISABLE_ENV_FILE is switched on."""
    return environment.get(name, "").strip().lower() in ("1", "t", "true", "y")


def _absolute(context: LoadContext, names: Sequence[str]) -> list[str]:
    paths = context.paths
    return [
        name if name == STANDARD_INPUT else paths.absolute(name, paths.working_directory) for name in names
    ]


def _project_directory(context: LoadContext, given: str | None, files: Sequence[str]) -> str:
    paths = context.paths
    if given:
        return paths.absolute(given, paths.working_directory)
    return next((paths.parent(file) for file in files if file != STANDARD_INPUT), paths.working_directory)


def _with_default_env_file(
    context: LoadContext, directory: str, environment: Mapping[str, str]
) -> Mapping[str, str]:
    path = context.paths.join(directory, ".env")
    if is_enabled(environment, "COMPOSE_DISABLE_ENV_FILE") or not context.reader.is_file(path):
        return environment
    return read_variables(context, [path], environment, NOWHERE)


def _search(context: LoadContext, start: str) -> list[str]:
    """Returns the Compose file of the closest directory upwards that has one, and its override file."""
    directory = start
    while True:
        main_file = _preferred_file(context, directory, DEFAULT_FILES)
        if main_file:
            return main_file + _preferred_file(context, directory, OVERRIDE_FILES)
        parent = context.paths.parent(directory)
        if parent == directory:
            context.fail(NOWHERE, f"there is no compose.yaml in {start} or above it: name a file with -f")
        directory = parent


def _preferred_file(context: LoadContext, directory: str, names: Sequence[str]) -> list[str]:
    """Returns a list with the first of the files that exists, or an empty list."""
    candidates = (context.paths.join(directory, name) for name in names)
    found = [path for path in candidates if context.reader.is_file(path)]
    for ignored in found[1:]:
        message = f"this file is ignored, because {context.file_name(found[0])} exists too"
        context.warn(Location(context.file_name(ignored)), message)
    return found[:1]
