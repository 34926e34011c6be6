"""Merges the files of a service's `env_file` and `label_file` into its variables and labels.

It runs last and only for enabled services, so the files of a disabled service need not exist.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import cast

from orchestra.features.compose.loading.context import LoadContext
from orchestra.features.compose.loading.env_files import parse_env_file, parse_raw_env_file
from orchestra.features.compose.loading.schema import DecodedService
from orchestra.features.compose.model import Model
from orchestra.features.compose.project import KeyPath
from orchestra.objects.syntax.tree import Location

_PARSERS = {"": parse_env_file, ".env": parse_env_file, "raw": parse_raw_env_file}


def read_service_files(
    context: LoadContext, model: Model, environment: Mapping[str, str], locations: dict[KeyPath, Location]
) -> dict[str, frozenset[str]]:
    """Changes the model's services in place, and adds the locations of the values from the files.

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
