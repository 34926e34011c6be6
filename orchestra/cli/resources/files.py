"""Loads manifests from files, folders, kustomizations, URLs and standard input, for the verbs that take -f.

Errors in a manifest are collected as lines for the user, so that all of them can be reported at once.
"""

import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NoReturn

from orchestra.base.errors import Reported, UsageError
from orchestra.cli.resources.sources import KUSTOMIZATION_PREFIX, reject_templates
from orchestra.cli.session import Session
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, NAMESPACE, ApiObject, kind_of
from orchestra.objects.manifests import InvalidObject, ManifestObject, load_documents
from orchestra.objects.syntax.documents import BYTES_MAX

_STRICT = ("strict", "true")
_LENIENT = ("warn", "ignore", "false")
_EXTENSIONS = (".json", ".yaml", ".yml")
_URL_STARTS = ("http://", "https://")
# One byte over the size limit of a manifest file, so that load_documents() reports one that is too large.
_READ_BYTES_MAX = BYTES_MAX + 1


@dataclass(frozen=True, slots=True)
class LoadedManifests:
    """The objects of all files, and a formatted line for each error (`problems`) and each warning."""

    objects: list[ApiObject]
    problems: list[str]
    warnings: list[str]
    # For each of `objects`, by its id(): the file and line that it comes from, and its parsed JSON.
    manifests: dict[int, ManifestObject] = field(default_factory=dict)
    # Whether an unknown field is an error. False with --validate=warn, ignore or false.
    is_strict: bool = True
    # Whether the caller needs only the objects' kinds, namespaces and names, as `delete -f` does.
    by_name: bool = False
    # The objects that are not among `objects` because they break rules of their kind.
    invalid: list[InvalidObject] = field(default_factory=list)


class ComposeFileGiven(UsageError):
    """A file of -f is a Compose file. The verbs that can run one catch this, and the others print it."""

    def __init__(self, name: str, data: bytes) -> None:
        # The file's path or URL, or "-", and its content.
        self.name = name
        self.data = data
        self.title = "standard input" if name == "-" else name
        super().__init__(
            f"{self.title} is a Compose file, which only `apply`, `diff`, `delete`, `up` and `compose` take. "
            "`orchestra compose manifests` prints it as manifests"
        )


async def refuse_project(session: Session, given: ComposeFileGiven, *_: object) -> NoReturn:
    """What a verb does with a Compose file unless it is given a function that runs the project."""
    raise given


def _reject_compose_file(name: str, data: bytes) -> None:
    from orchestra.objects.syntax.compose_files import is_compose

    if is_compose(data):
        raise ComposeFileGiven(name, data)


def expand_paths(names: Sequence[str], recursive: bool = False) -> Iterator[str]:
    """Yields the paths and URLs of the manifests that -f names, with folders expanded in a stable order.

    Raises: UsageError for a path that does not exist, a folder without manifests, a broken link, a Helm
    chart, or a kustomization that is not named as one.
    """
    for name in names:
        path = Path(name)
        if name == "-" or name.startswith((*_URL_STARTS, KUSTOMIZATION_PREFIX)):
            yield name
            continue
        reject_templates(name)
        if path.is_dir():
            found = sorted(path.rglob("*") if recursive else path.iterdir())
            files = [file for file in found if file.suffix.lower() in _EXTENSIONS and not file.is_dir()]
            for file in files:
                if not file.exists():
                    raise UsageError(f'"{file}" is a link to "{file.readlink()}", which does not exist')
                # The other YAML files of a Compose project are no manifests either, and may come first.
                if file.stem in ("compose", "docker-compose"):
                    _reject_compose_file(str(file), read_bytes(str(file)))
            if not files:
                raise UsageError(f"error reading [{name}]: recognized file extensions are [.json .yaml .yml]")
            yield from map(str, files)
        elif path.exists():
            yield name
        else:
            hint = ": see orchestra examples" if path.parts[:1] == ("examples",) else ""
            raise UsageError(f'the path "{name}" does not exist{hint}')


def read_bytes(name: str) -> bytes:
    """Reads a file, or standard input for "-", up to one byte more than a manifest may have.

    Raises: UsageError if it cannot be read.
    """
    try:
        if name == "-":
            if sys.stdin is None:
                raise UsageError("cannot read standard input: it is closed")
            return sys.stdin.buffer.read(_READ_BYTES_MAX)
        with open(name, "rb") as file:
            return file.read(_READ_BYTES_MAX)
    except OSError as error:
        raise UsageError(f'cannot read "{name}": {error.strerror}') from error


def _read_manifest(name: str) -> bytes:
    if name.startswith(KUSTOMIZATION_PREFIX):
        from orchestra.cli.resources.kustomize import build_kustomization

        return build_kustomization(name.removeprefix(KUSTOMIZATION_PREFIX), _READ_BYTES_MAX)
    if not name.startswith(_URL_STARTS):
        return read_bytes(name)
    from orchestra.cli.resources.downloading import download

    return download(name, _READ_BYTES_MAX)


def load(
    names: Sequence[str],
    *,
    recursive: bool = False,
    by_name: bool = False,
    validate: str = "strict",
    partial: bool = False,
    custom: bool = False,
) -> LoadedManifests:
    """Loads the objects of all files, and collects their errors.

    by_name: the caller needs only kinds, namespaces and names, so errors in other fields are not reported.
    validate: the value of --validate.
    partial: a manifest may lack required fields, as for a server-side apply.
    custom: accept custom resources. Despite its declared type, `objects` then has a plain dictionary for
        each. The caller must convert these to API objects once it has the cluster's CRDs.
    Raises: Reported, with the errors so far, for a file that could not be parsed to its end.
        ComposeFileGiven for a Compose file.
    """
    loaded = LoadedManifests([], [], [], is_strict=validate not in _LENIENT, by_name=by_name)
    if validate not in (*_STRICT, *_LENIENT):
        loaded.warnings.append(
            f"warning: --validate={validate} is none of strict, warn, ignore: it counts as strict"
        )
    for name in expand_paths(names, recursive):
        source = "standard input" if name == "-" else name
        if name.startswith(KUSTOMIZATION_PREFIX):
            # The line numbers in errors refer to that output, and not to the files in the folder.
            source = f"the output of kustomize for {name.removeprefix(KUSTOMIZATION_PREFIX)}"
        data = _read_manifest(name)
        result = load_documents(
            data,
            source,
            by_name=by_name,
            strict=loaded.is_strict,
            partial=partial,
            custom=custom,
        )
        if result.problems and not result.objects:
            _reject_compose_file(name, data)
        loaded.manifests.update((id(found.obj), found) for found in result.objects)
        loaded.objects.extend(found.obj for found in result.objects)
        loaded.invalid.extend(result.invalid)
        loaded.problems.extend(map(str, result.problems))
        loaded.warnings.extend(f"Warning: {warning}" for warning in result.warnings)
        was_parsed_to_end = result.is_whole
        if not was_parsed_to_end:
            raise Reported(
                [*loaded.problems, f"error: {name} was not read to its end: none of its objects is used"]
            )
    return loaded


def set_namespaces(objects: Sequence[ApiObject], namespace: str, is_from_flag: bool) -> None:
    """Sets `namespace` on namespaced objects that have none, and clears that of cluster-scoped objects.

    Raises: Reported if the namespace was given with -n (`is_from_flag`) and an object names another one.
    """
    errors = []
    for obj in objects:
        if not kind_of(obj).namespaced:
            obj.metadata.ClearField("namespace")
        elif not obj.metadata.namespace:
            obj.metadata.namespace = namespace
        elif is_from_flag and obj.metadata.namespace != namespace:
            found = obj.metadata.namespace
            errors.append(
                f'error: the namespace from the provided object "{found}" does not match the namespace '
                f"\"{namespace}\". You must pass '--namespace={found}' to perform this operation."
            )
    if errors:
        raise Reported(errors)


def namespaces_first(objects: Sequence[ApiObject]) -> list[ApiObject]:
    """Sorts for creation: namespaces, then the CRDs of the custom objects in the list, then the rest."""
    # A custom kind's `resource` is PLURAL.GROUP, which is also the name of its CRD.
    used = {kind_of(obj).resource for obj in objects if not kind_of(obj).is_built_in}

    def is_used(obj: ApiObject) -> bool:
        return kind_of(obj) is CUSTOM_RESOURCE_DEFINITION and obj.metadata.name in used

    return sorted(objects, key=lambda obj: (kind_of(obj) is not NAMESPACE, not is_used(obj)))
