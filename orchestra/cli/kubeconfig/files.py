"""Puts a cluster's entries into a kubeconfig file, and keeps everything else that the file has."""

import contextlib
import os
import re
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.base.files import file_to_replace
from orchestra.base.systems import BINARY
from orchestra.client.context_writing import write_file
from orchestra.objects.syntax.documents import BYTES_MAX, read_value
from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import Unreadable
from orchestra.objects.syntax.yaml_writer import yaml_text

# An entry with this extension is Orchestra's to replace.
_MARK: Final = {"name": "orchestra.dev", "extension": {"written-by": "orchestra config kubeconfig"}}
_LOCK_SECONDS: Final = 5.0


class Entries(NamedTuple):
    """A cluster, a user and a context of one name. Without a namespace, the context keeps the one it has."""

    name: str
    cluster: Mapping[str, Any]
    user: Mapping[str, Any]
    namespace: str = ""


def default_path(environment: Mapping[str, str]) -> str:
    """Returns the file whose entries win in kubectl: the first of KUBECONFIG that exists."""
    named = [each for each in environment.get("KUBECONFIG", "").split(os.pathsep) if each]
    return next(filter(os.path.exists, named), named[0] if named else os.path.join("~", ".kube", "config"))


def merged(content: Any, entries: Entries, *, overwrite: bool = False) -> dict[str, Any]:
    """Returns a kubeconfig with these entries, and with their context in use. Raises: ValueError."""
    content = {} if content is None else content
    if not isinstance(content, dict) or content.get("kind", "Config") != "Config":
        raise ValueError("it is no kubeconfig")
    name, made = (
        entries.name,
        {"apiVersion": "v1", "kind": "Config", **content, "current-context": entries.name},
    )
    context = {"cluster": name, "user": name}
    for part, new in (("cluster", entries.cluster), ("user", entries.user), ("context", context)):
        listed = content.get(f"{part}s") or []
        if not isinstance(listed, list) or not all(
            isinstance(each, dict) and isinstance(each.get(part) or {}, dict) for each in listed
        ):
            raise ValueError(f"its {part}s are no list of entries")
        old = next((each.get(part) or {} for each in listed if each.get("name") == name), None)
        extensions = (old or {}).get("extensions")
        is_ours = isinstance(extensions, list) and _MARK in extensions
        if old is not None and not is_ours and not overwrite:
            raise ValueError(f'it has another {part} named "{name}": add --name NAME, or --overwrite')
        # Users set these themselves, as with `kubectl config set-context`.
        kept = {
            key: old[key]
            for key in ("namespace", "proxy-url", "extensions")
            if is_ours and old and key in old
        }
        value = {"extensions": [_MARK], **kept, **new}
        if part == "context" and entries.namespace:
            value["namespace"] = entries.namespace
        entry = {"name": name, part: value}
        others = [entry if each.get("name") == name else each for each in listed]
        made[f"{part}s"] = others if old is not None else [*others, entry]
    return made


def merge_into(file: str, entries: Entries, *, overwrite: bool = False) -> list[str]:
    """Writes the entries into a file, and returns remarks for the user. Raises: OrchestraError.

    A file that cannot be understood stays as it is. Comments do not survive, so a file with some is copied.
    """
    given = Path(os.path.expanduser(file))
    path, remarks = file_to_replace(given), []
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with _locked(given):
            data = b""
            with contextlib.suppress(FileNotFoundError), path.open("rb") as opened:
                data = opened.read(BYTES_MAX + 1)
            content = read_value(data)
            made = merged(content, entries, overwrite=overwrite)
            text = yaml_text(made).encode()
            if read_value(text) != made:
                raise ValueError("it has a value that would change")
            if made == content:
                text = data
            elif re.search(r"(?m)(^|\s)#", decode_text(data)):
                copy = path.with_name(f"{path.name}.{time.strftime('%Y%m%d-%H%M%S')}.bak")
                write_file(copy, data, is_secret=True)
                remarks.append(f"The file's comments are only in its copy {copy}.")
            write_file(path, text, is_secret=True)
    except Unreadable as problem:
        raise OrchestraError(f"{file}:{problem.line}: {problem.message}: the file is unchanged") from None
    except ValueError as problem:
        raise OrchestraError(f"{file} is unchanged: {problem}") from None
    except OSError as error:
        raise OrchestraError(f"cannot write {file}: {error.strerror}") from error
    if (before := (content or {}).get("current-context")) and before != entries.name:
        remarks.append(f"To go back to the earlier cluster: kubectl config use-context {before}")
    return remarks


@contextlib.contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Holds the lock that kubectl takes for its own changes. Raises: OrchestraError, OSError."""
    lock, deadline = f"{path}.lock", time.monotonic() + _LOCK_SECONDS
    while True:
        try:
            os.close(os.open(lock, os.O_CREAT | os.O_EXCL | os.O_WRONLY | BINARY, 0o600))
            break
        except FileExistsError:
            if time.monotonic() > deadline:
                raise OrchestraError(
                    f"another program is changing {path}: if none is, remove {lock}"
                ) from None
            time.sleep(0.05)
    try:
        yield
    finally:
        os.unlink(lock)
