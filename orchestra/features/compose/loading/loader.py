"""`load_project`, which runs the steps of loading a Compose project. The package's docstring lists them."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import cast

from orchestra.features.compose.loading import selection
from orchestra.features.compose.loading.composition import ComposeFile, Composer, parse_file
from orchestra.features.compose.loading.consistency import Finding, check_container_names, check_project
from orchestra.features.compose.loading.context import NOWHERE, Limits, LoadContext
from orchestra.features.compose.loading.defaults import normalize
from orchestra.features.compose.loading.discovery import Discovery, discover, is_enabled
from orchestra.features.compose.loading.env_files import parse_env_file, parse_raw_env_file
from orchestra.features.compose.loading.interpolation import interpolate, lookup_in
from orchestra.features.compose.loading.paths import drive_as_directory
from orchestra.features.compose.loading.readers import Reader
from orchestra.features.compose.loading.schema import DecodedService, decode
from orchestra.features.compose.model import Model
from orchestra.features.compose.project import KeyPath, Project
from orchestra.objects.syntax.tree import Location

DEFAULT_LIMITS = Limits()
# For Compose files that users paste into the dashboard, which a master loads. A project as large as
# self-hosted Sentry, with 57 services, is within these limits.
PASTED_TEXT_LIMITS = Limits(values=25_000, characters=2**20, files=200)
_PARSERS = {"": parse_env_file, ".env": parse_env_file, "raw": parse_raw_env_file}


def load_project(
    files: Sequence[str] = (),
    *,
    reader: Reader,
    environment: Mapping[str, str],
    project_directory: str | None = None,
    name: str | None = None,
    env_files: Sequence[str] = (),
    profiles: Sequence[str] = (),
    services: Sequence[str] = (),
    limits: Limits = DEFAULT_LIMITS,
) -> Project:
    """Loads a project. Raises ComposeError with the problems that it finds.

    The arguments are the options of `docker compose`. Relative paths start at the reader's working directory.

    files: `-f`, where "-" is standard input. Without any, COMPOSE_FILE or the default files are used.
    environment: the process's variables. They have priority over those of `.env`.
    name: `-p`. The fallbacks are COMPOSE_PROJECT_NAME, the key `name`, and the directory's name.
    env_files: `--env-file`. The fallbacks are COMPOSE_ENV_FILES and `.env`.
    profiles: `--profile`. The fallback is COMPOSE_PROFILES.
    services: restricts the project to these services and their dependencies, and activates their profiles.
    """
    context = LoadContext(reader, environment, limits)
    found = discover(context, files, project_directory, env_files, environment)
    parsed = [parse_file(context, path, NOWHERE) for path in found.files]
    name = _project_name(context, name, found, parsed)
    environment = {**found.environment, "COMPOSE_PROJECT_NAME": name}

    composer = Composer(context, found.directory, environment)
    root = composer.compose(parsed)
    if not root.members.keys() - {"version"}:
        context.fail(root.location, 'the file is empty: it needs the key "services"')
    model, locations = decode(context, normalize(context, root, name))
    model["name"] = name
    if context.paths.is_windows and is_enabled(environment, "COMPOSE_CONVERT_WINDOWS_PATHS"):
        _convert_windows_paths(model)

    if not profiles:
        profiles = [
            each.strip() for each in environment.get("COMPOSE_PROFILES", "").split(",") if each.strip()
        ]
    project = Project(
        model,
        found.directory,
        found.files,
        environment={**environment, **composer.content_variables},
        profiles=tuple(profiles),
        relative_paths=context.relative_paths,
        contents=context.contents,
        named_files=_named_files(context, model),
        locations=locations,
    )
    project = _select_services(context, project, services)
    env_file_variables = _read_service_files(context, model, environment, locations)
    context.raise_errors()
    return replace(project, env_file_variables=env_file_variables, warnings=context.warnings)


def _named_files(context: LoadContext, model: Model) -> tuple[str, ...]:
    services = (cast("DecodedService", each) for each in model["services"].values())
    names = [file["path"] for service in services for file in service.get("env_file", ())]
    definitions = (*model.get("secrets", {}).values(), *model.get("configs", {}).values())
    names += [each["file"] for each in definitions if "file" in each]
    return tuple(context.paths.absolute(name, context.paths.working_directory) for name in names)


def _project_name(context: LoadContext, given: str | None, found: Discovery, files: list[ComposeFile]) -> str:
    explicit = given or found.environment.get("COMPOSE_PROJECT_NAME")
    if explicit:
        if explicit != _normalized_name(explicit):
            context.fail(
                NOWHERE,
                f'the project name "{explicit}" is invalid: it may contain only lower-case letters, digits, '
                '"-" and "_", and must begin with a letter or a digit',
            )
        return explicit
    written = [document.root.member("name") for file in files for document in file.documents]
    last = next((node for node in reversed(written) if node.text), None)
    if last is None:
        location = NOWHERE
        text = context.paths.last_name(found.directory)
    else:
        location = last.location
        text = interpolate(
            context, last.text or "", lookup_in(context, found.environment), location, ("name",)
        )
        context.raise_errors()
    if not _normalized_name(text):
        context.fail(location, f'"{text}" gives no project name: set one with -p, or with the key "name"')
    return _normalized_name(text)


def _normalized_name(text: str) -> str:
    return re.sub("[^a-z0-9_-]", "", text.lower()).lstrip("_-")


def _convert_windows_paths(model: Model) -> None:
    for service in model["services"].values():
        for mount in service.get("volumes", ()):
            if "source" in mount:
                mount["source"] = drive_as_directory(mount["source"])


def _select_services(context: LoadContext, project: Project, names: Sequence[str]) -> Project:
    """Checks the enabled services, and removes all others from the project's model."""

    def report(findings: Iterable[Finding]) -> None:
        for path, message in findings:
            context.error(project.locate(*path), message, path)

    model = project.model
    defined = model["services"]
    profiles = selection.profiles_of(names, project.profiles, defined)
    enabled = selection.enabled_by(profiles, defined)
    selected = selection.select(context, names, enabled) if names else enabled
    report(check_project(model, selection.enabled_by(project.profiles, defined) | selected, enabled))
    report(check_container_names(selected))
    if names:
        selection.drop_dependencies_on_others(selected)
    for service in selected.values():
        if "scale" in service and "deploy" in service:
            service["deploy"]["replicas"] = service["scale"]
    model["services"] = selected
    volumes = dict(model.get("volumes", {}))
    selection.drop_unused_resources(model)
    unused = {key: volume for key, volume in volumes.items() if key not in model.get("volumes", {})}
    disabled = tuple(name for name in defined if name not in selected)
    return replace(project, profiles=tuple(profiles), disabled_services=disabled, unused_volumes=unused)


def _read_service_files(
    context: LoadContext, model: Model, environment: Mapping[str, str], locations: dict[KeyPath, Location]
) -> dict[str, frozenset[str]]:
    """Changes the model's services in place, and adds the locations of the values from the files.

    It runs last and only for enabled services, so the files of a disabled service need not exist.

    Returns, for each service that has any, the names of the variables whose values come from its files.
    """
    from_files = {}
    for name, each in model["services"].items():
        service = cast("DecodedService", each)
        written = set(service.get("environment", ()))
        _read_env_files(context, service, ("services", name), environment, locations)
        added = frozenset(service.get("environment", ())) - written
        if added:
            from_files[name] = added
        _read_label_files(context, service, ("services", name), locations)
    return from_files


def _read_env_files(
    context: LoadContext,
    service: DecodedService,
    path: KeyPath,
    environment: Mapping[str, str],
    locations: dict[KeyPath, Location],
) -> None:
    written = service.get("environment", {})
    variables: dict[str, str] = {}

    def lookup(name: str) -> str | None:
        return environment.get(name, written.get(name))

    for index, env_file in enumerate(service.pop("env_file", ())):
        entry = (*path, "env_file", index)
        file = context.paths.absolute(env_file["path"], context.paths.working_directory)
        name = context.file_name(file)
        parse = _PARSERS.get(env_file.get("format", ""))
        if not context.reader.is_file(file):
            if env_file.get("required", True):
                context.error(locations[entry], _why_missing(context, file), entry)
        elif parse is None:
            context.error(locations[entry], 'the only value of "format" is raw', entry)
        else:
            text = context.read_text(file, locations[entry], entry)
            for variable, location in parse(context, text, name, variables, lookup).items():
                if variable not in written:
                    locations[(*path, "environment", variable)] = location
    if variables:
        service["environment"] = {**variables, **written}


def _why_missing(context: LoadContext, file: str) -> str:
    """Returns the message for a path that is no file. It may be a directory, or in one that is unreadable."""
    name = context.file_name(file)
    try:
        context.reader.read(file, 0)
    except OSError as error:
        if not isinstance(error, FileNotFoundError):
            return f"cannot read {name}: {error.strerror or error}"
    return f"the file {name} does not exist"


def _read_label_files(
    context: LoadContext, service: DecodedService, path: KeyPath, locations: dict[KeyPath, Location]
) -> None:
    written = service.get("labels", {})
    labels: dict[str, str] = {}
    for index, label_file in enumerate(service.pop("label_file", ())):
        entry = (*path, "label_file", index)
        file = context.paths.absolute(label_file, context.paths.working_directory)
        text = context.read_text(file, locations[entry], entry)
        # Variables in a label file refer to other labels, not to the environment.
        from_file: dict[str, str] = {}
        defined_at = parse_env_file(context, text, context.file_name(file), from_file, labels.get)
        for label, location in defined_at.items():
            if label not in written:
                # The values of a private file are protected like those of variables.
                private = replace(location, template=f"${{{label}}}")
                locations[(*path, "labels", label)] = location if context.reader.is_public(file) else private
        labels.update(from_file)
    if labels:
        service["labels"] = {**labels, **written}
