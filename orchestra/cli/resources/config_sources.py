"""Reads the data of `create configmap` and `create secret` from literals, files, folders and env files.

Values may be secret, so no error message contains one.
"""

import base64
import hashlib
import json
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from orchestra.base.errors import UsageError
from orchestra.base.system.files import kind_of_file
from orchestra.objects import names
from orchestra.objects.syntax.encodings import decode_file
from orchestra.objects.validation.config_data import BYTES_MAX  # The size limit of a ConfigMap or Secret.
from orchestra.pb import core

# As in kubectl's pkg/util/hash: replaces vowels and digits that resemble them, so a hash spells no bad word.
_HASH_LETTERS = str.maketrans("013ae", "ghkmt")
_HASH_LENGTH = 10


@dataclass(slots=True)
class _CollectedValues:
    """The values of a ConfigMap or a Secret that have been collected so far, by key."""

    # "ConfigMap" or "Secret", for error messages.
    kind_name: str
    values: dict[str, bytes] = field(default_factory=dict)

    def add(self, key: str, value: bytes) -> None:
        """Adds a value. Raises: UsageError for an invalid key or a duplicate."""
        problem = names.config_key(key)
        if problem is not None:
            raise UsageError(f'"{key}" is not a valid key name for a {self.kind_name}: {problem}')
        if key in self.values:
            raise UsageError(f'cannot add key "{key}", another key by that name already exists')
        self.values[key] = value


def collect_values(
    kind_name: str,
    literals: Sequence[str],
    files: Sequence[str],
    env_files: Sequence[str],
    environment: Mapping[str, str],
    warn: Callable[[str], None],
) -> dict[str, bytes]:
    """Returns the values of --from-literal (key=value), --from-file ([key=]path) and --from-env-file.

    `kind_name` is "ConfigMap" or "Secret". `warn` is called with a line for each skipped entry of a folder.
    Raises: UsageError, also for a file of more than 1 MiB.
    """
    if env_files and (literals or files):
        raise UsageError("from-env-file cannot be combined with from-file or from-literal")
    collected = _CollectedValues(kind_name)
    for source in files:
        for key, path in _file_entries(source, warn):
            collected.add(key, read_file(path))
    for literal in literals:
        key, equals, value = literal.partition("=")
        if not key or not equals:
            raise UsageError("invalid literal source, expected key=value")
        collected.add(key, value.encode("utf-8", "surrogateescape"))
    for name in env_files:
        for key, text in _read_env_file(name, environment):
            collected.add(key, text.encode())
    return collected.values


def read_file(path: str) -> bytes:
    """A file's bytes. Raises: UsageError if it cannot be read or is too large for a ConfigMap or Secret."""
    try:
        with open(path, "rb") as file:
            data = file.read(BYTES_MAX + 1)
    except OSError as error:
        raise UsageError(f"error reading {path}: {(error.strerror or str(error)).lower()}") from error
    if len(data) > BYTES_MAX:
        raise UsageError(f"{path} is too long: an object may hold no more than {BYTES_MAX} bytes")
    return data


def _file_entries(source: str, warn: Callable[[str], None]) -> Iterator[tuple[str, str]]:
    """The keys and paths of one --from-file: `path`, `key=path` or a folder."""
    key, equals, path = source.partition("=")
    if not equals:
        key = ""
        path = source
    elif not key:
        raise UsageError(f"key name for file path {path} missing")
    elif not path:
        raise UsageError(f"file path for key name {key} missing")
    elif "=" in path:
        raise UsageError("key names or file paths cannot contain '='")
    if not Path(path).is_dir():
        yield key or Path(path).name, path
    elif key:
        raise UsageError("cannot give a key name for a directory path")
    else:
        yield from _folder_entries(Path(path), warn)


def _folder_entries(folder: Path, warn: Callable[[str], None]) -> Iterator[tuple[str, str]]:
    """The files of a folder and links to files, with their names as keys.

    Raises: UsageError for a name that is no valid key, and for a broken link.
    """
    for file in sorted(folder.iterdir()):
        if file.is_symlink() and not file.exists():
            raise UsageError(f'"{file}" is a link to "{file.readlink()}", which does not exist')
        if file.is_dir() and file.name.startswith(".."):
            # `folder` may be a ConfigMap volume. Skip its internal folders, such as `..data`.
            continue
        if not file.is_file():
            warn(f"warning: {file} is {kind_of_file(file.stat().st_mode)}: skipped")
        elif (problem := names.config_key(file.name)) is not None:
            raise UsageError(
                f'"{file.name}" in {folder} is not a valid key name: {problem}; '
                "to choose another key, name each file separately: --from-file=KEY=FILE"
            )
        else:
            yield file.name, str(file)


def _read_env_file(path: str, environment: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """The `NAME=value` lines of an env file. A line with only NAME takes the value from `environment`."""
    text = decode_file(read_file(path), path)
    for number, line in enumerate(text.split("\n"), 1):
        line = line.lstrip()
        if not line or line.startswith("#"):
            continue
        key, equals, value = line.partition("=")
        problem = names.env_var_name(key)
        if problem is not None:
            raise UsageError(f"{path}:{number}: not a valid key name: {problem}")
        yield key, value if equals else environment.get(key, "")


def config_map(name: str, values: Mapping[str, bytes]) -> core.ConfigMap:
    """A ConfigMap with UTF-8 values in data and the others in binaryData."""
    obj = core.ConfigMap()
    obj.metadata.name = name
    for key, value in values.items():
        try:
            obj.data[key] = value.decode()
        except UnicodeDecodeError:
            obj.binaryData[key] = value
    return obj


def secret(name: str, type_: str, values: Mapping[str, bytes]) -> core.Secret:
    """Builds a Secret. An empty `type_` leaves the type to the server's default."""
    obj = core.Secret(data=values)
    obj.metadata.name = name
    if type_:
        obj.type = type_
    return obj


def docker_config(server: str, username: str, password: str, email: str) -> bytes:
    """The content of .dockerconfigjson for one registry."""
    entry = {"username": username, "password": password}
    if email:
        entry["email"] = email
    entry["auth"] = base64.b64encode(f"{username}:{password}".encode()).decode()
    return json.dumps({"auths": {server: entry}}, separators=(",", ":"), ensure_ascii=False).encode()


def content_hash(obj: core.ConfigMap | core.Secret) -> str:
    """The suffix that --append-hash adds to the name. It equals kubectl's."""
    content: dict[str, Any] = {"kind": "Secret" if isinstance(obj, core.Secret) else "ConfigMap"}
    content["name"] = obj.metadata.name
    if isinstance(obj, core.Secret):
        content["type"] = obj.type
        content["data"] = _in_base64(obj.data)
    else:
        content["data"] = dict(obj.data)
        if obj.binaryData:
            content["binaryData"] = _in_base64(obj.binaryData)
    if obj.HasField("immutable"):
        content["immutable"] = obj.immutable
    text = json.dumps(content, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    for character in "<>&\u2028\u2029":
        # Go's JSON encoder escapes these.
        text = text.replace(character, f"\\u{ord(character):04x}")
    return hashlib.sha256(text.encode()).hexdigest()[:_HASH_LENGTH].translate(_HASH_LETTERS)


def _in_base64(values: Mapping[str, bytes]) -> dict[str, str]:
    return {key: base64.b64encode(value).decode() for key, value in values.items()}


def environment() -> Mapping[str, str]:
    return os.environ
