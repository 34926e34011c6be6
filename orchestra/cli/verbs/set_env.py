"""Implements `orchestra set env`, which sets, removes and lists containers' environment variables.

It works like `kubectl set env`. An "edit" is `NAME=VALUE`, which sets a variable, or `NAME-`, which removes
it.
"""

import re
from collections.abc import Collection, Sequence
from typing import Any, cast

from orchestra.base.errors import NotFound, OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.resources.arguments import select
from orchestra.cli.resources.from_flags import parse_environment
from orchestra.cli.resources.set_commands import (
    CONTAINERS,
    FLAGS,
    TARGETS_USAGE,
    change_all,
    containers_of,
    find_targets,
)
from orchestra.cli.session import Session
from orchestra.objects.kinds import CONFIG_MAP, SECRET, ApiObject, Kind, kind_of
from orchestra.pb import core

# The field of EnvVarSource that refers to a key of each kind.
_REFERENCE_FIELD_BY_KIND: dict[Kind, str] = {CONFIG_MAP: "configMapKeyRef", SECRET: "secretKeyRef"}


async def _set_env(session: Session) -> int:
    options = session.options
    object_arguments = [word for word in session.arguments if "=" not in word and not word.endswith("-")]
    edits = [*options.env, *(word for word in session.arguments if word not in object_arguments)]
    if "-" in edits and "-" in options.filename:
        raise UsageError("standard input can hold the manifests or the variables, not both")
    # The edit "-" stands for the lines of standard input.
    edits = [each for edit in edits for each in (_read_edits_from_stdin() if edit == "-" else (edit,))]
    removals = [edit for edit in edits if "=" not in edit and edit.endswith("-")]
    variables = [
        *await _variables_from_source(session),
        *parse_environment([edit for edit in edits if edit not in removals]),
    ]
    for variable in variables:
        variable.name = options.prefix + variable.name
    removed = {edit[:-1] for edit in removals}
    if conflicting := removed & {variable.name for variable in variables}:
        raise UsageError(f"can not both modify and remove {min(conflicting)} in the same command")
    if options.list:
        if variables or removed or options.output:
            raise UsageError("--list takes no changes and no --output")
        return await _list_variables(session, object_arguments)
    if not variables and not removed:
        raise UsageError("at least one change is required: NAME=VALUE sets, NAME- removes; --list prints")

    def change(obj: ApiObject) -> None:
        for container in containers_of(obj, options.containers):
            _update_container(container, variables, removed, overwrite=options.overwrite)

    return await change_all(session, object_arguments, change, action="env updated")


def _read_edits_from_stdin() -> list[str]:
    from orchestra.cli.resources.files import read_bytes
    from orchestra.objects.syntax.encodings import decode_file

    lines = [line.lstrip() for line in decode_file(read_bytes("-"), "standard input").split("\n")]
    return [line for line in lines if line and not line.startswith("#")]


async def _variables_from_source(session: Session) -> list[core.EnvVar]:
    """Returns a variable for each key of the ConfigMap or Secret of --from, or for those of --keys.

    Each variable refers to its key with `valueFrom`, and does not copy the value.
    """
    source = getattr(session.options, "from")
    keys = session.options.keys
    if not source:
        if keys:
            raise UsageError("--keys needs --from=configmap/NAME or --from=secret/NAME")
        return []
    sources = select([source]).targets if "/" in source else ()
    if len(sources) != 1 or sources[0][0] not in _REFERENCE_FIELD_BY_KIND:
        raise UsageError(f'--from takes configmap/NAME or secret/NAME, not "{source}"')
    kind, name = sources[0]
    stored = await session.client.get(
        cast("Kind[core.Secret | core.ConfigMap]", kind), session.namespace, name
    )
    present = sorted(stored.data)
    variables: dict[str, core.EnvVar] = {}
    for key in dict.fromkeys(keys or present):
        if key not in present:
            raise OrchestraError(f'{source} has no key "{key}" (it has: {", ".join(present) or "none"})')
        variable = core.EnvVar(name=re.sub("[^A-Z0-9_]", "_", key.upper()))
        if variable.name in variables:
            raise OrchestraError(
                f"two keys of {source} would both become {variable.name}: choose with --keys"
            )
        reference = getattr(variable.valueFrom, _REFERENCE_FIELD_BY_KIND[kind])
        # In Kubernetes' protobuf messages, the field `name` is nested in `localObjectReference`.
        reference.localObjectReference.name = name
        reference.key = key
        variables[variable.name] = variable
    return list(variables.values())


def _update_container(
    container: core.Container, variables: Sequence[core.EnvVar], removed: Collection[str], *, overwrite: bool
) -> None:
    """Sets and removes a container's variables. The order is kept, as values may refer to earlier ones."""
    new = {variable.name: variable for variable in variables}
    for old in container.env:
        if not overwrite and new.get(old.name, old) != old:
            raise OrchestraError(f"'{old.name}' already has a value, and --overwrite is false")
    present = {old.name for old in container.env}
    remaining = [new.get(old.name, old) for old in container.env if old.name not in removed]
    del container.env[:]
    container.env.extend([*remaining, *(variable for name, variable in new.items() if name not in present)])


async def _list_variables(session: Session, object_arguments: Sequence[str]) -> int:
    found = await find_targets(session, object_arguments)
    for obj in found.objects:
        for container in containers_of(obj, session.options.containers):
            session.print_line(f"# {kind_of(obj).kind} {obj.metadata.name}, container {container.name}")
            for variable in container.env:
                session.print_line(
                    await _describe_variable(session, obj.metadata.namespace or session.namespace, variable)
                )
    found.raise_failures()
    return 0


async def _describe_variable(session: Session, namespace: str, variable: core.EnvVar) -> str:
    """Returns a variable as `NAME=value`, or as a comment that says where its value comes from."""
    source = variable.valueFrom
    if source.HasField("fieldRef"):
        return f"# {variable.name} from field path {source.fieldRef.fieldPath}"
    if source.HasField("resourceFieldRef"):
        return f"# {variable.name} from resource field {source.resourceFieldRef.resource}"
    if source.HasField("fileKeyRef"):
        return f"# {variable.name} from file {source.fileKeyRef.path}, key {source.fileKeyRef.key}"
    if not source.ListFields():
        return f"{variable.name}={variable.value}"
    kind: Kind[Any] = SECRET if source.HasField("secretKeyRef") else CONFIG_MAP
    reference = getattr(source, _REFERENCE_FIELD_BY_KIND[kind])
    name = reference.localObjectReference.name
    comment = f"# {variable.name} from {kind.singular} {name}, key {reference.key}"
    if not session.options.resolve:
        return comment
    try:
        value = (await session.client.get(kind, namespace, name)).data.get(reference.key)
    except NotFound:
        value = None
    if value is None:
        return f"{comment}, which does not exist"
    return f"{variable.name}={value.decode(errors='backslashreplace') if kind is SECRET else value}"


SET_ENV_COMMAND = Command(
    "set env",
    "Update or list the variables of a pod template: NAME=VALUE sets, NAME- removes.",
    f"{TARGETS_USAGE} NAME_1=VAL_1 ... NAME_N- [options]",
    (
        *FLAGS,
        CONTAINERS,
        Flag(
            "env",
            "NAME=VALUE, or - to read such lines from standard input; may be repeated.",
            short="e",
            type="array",
        ),
        Flag("from", "Set a variable for each key of this configmap/NAME or secret/NAME."),
        Flag("keys", "Use only these keys of --from.", type="list"),
        Flag("list", "Print the variables.", type="bool"),
        Flag("overwrite", "Allow values to be replaced.", type="bool", default=True),
        Flag("prefix", "A prefix for the names of the variables that are set."),
        Flag("resolve", "With --list: print the values of config maps and secrets.", type="bool"),
    ),
    """
    # Set one variable and remove another
    orchestra set env deploy/web LEVEL=debug COLOUR-
    # The key password of a secret becomes DB_PASSWORD
    orchestra set env deploy/web --from=secret/db --keys=password --prefix=DB_
    orchestra set env deploy/web --list
    """,
    _set_env,
)
