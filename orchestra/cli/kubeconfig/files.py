"""Adds, reads and removes a cluster's entries in a kubeconfig file, and preserves everything else in it.

An "entry" is an item of the file's `clusters`, `users` or `contexts`. Orchestra writes one of each, marks
them with an item in their `extensions` list, and changes no others unless the user passes --overwrite.
"""

import contextlib
import os
import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.base.system.files import file_to_replace
from orchestra.base.system.portability import O_BINARY
from orchestra.cli.kubeconfig.locations import MARK_NAME
from orchestra.cli.kubeconfig.profiles import saved_profiles
from orchestra.client.context_writing import write_file
from orchestra.migrations.user.m001_kubeconfig_origin import origin_from_name
from orchestra.objects.syntax.documents import BYTES_MAX, read_value
from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import Unreadable
from orchestra.objects.syntax.yaml_writer import yaml_text

# The extension that marks an entry as written by Orchestra.
_MARK: Final = {"name": MARK_NAME, "extension": {"written-by": "orchestra config kubeconfig"}}
# A cluster's entry keeps its Origin in the extension of this name.
_ORIGIN_EXTENSION: Final = f"{MARK_NAME}/origin"
_ENTRY_TYPES: Final = ("cluster", "user", "context")
# How long to wait for another program's lock on the file.
_LOCK_SECONDS: Final = 5.0


class Origin(NamedTuple):
    """How entries were generated, so that they can be generated again when the cluster is recreated."""

    # The address of a master on this machine from which new credentials can be fetched, or "". A master
    # needs no credentials from a local client that runs as root or as the same Unix user as the master.
    local_master: str = ""
    # The name of the context from which the credentials were taken, or "". It is a context in the
    # configuration file of Orchestra's command line, not in the kubeconfig.
    context: str = ""
    # The flag --direct of `orchestra config kubeconfig`. With it, the kubeconfig's server is the first
    # master, instead of a load balancer or proxy in front of all masters.
    direct: bool = False
    # The masters' addresses, if that command was given them with --master.
    masters: Sequence[str] = ()


class Entries(NamedTuple):
    """A kubeconfig's cluster, user and context, which all have the same name."""

    name: str
    cluster: Mapping[str, Any]
    user: Mapping[str, Any]
    # The context's namespace. With "", an existing context keeps its namespace.
    namespace: str = ""
    origin: Origin = Origin()

    @property
    def server(self) -> str:
        """The HOST:PORT of the cluster's server."""
        return str(self.cluster.get("server")).partition("://")[2]

    @property
    def profile_path(self) -> str:
        """The profile that the user's credential plugin reads, or "" without a plugin."""
        match self.user:
            case {"exec": {"args": [*_, str(path)]}}:
                return path
        return ""


def _validated_kubeconfig(content: Any) -> dict[str, Any]:
    """Returns the content of a file if it has the structure of a kubeconfig. Raises: ValueError."""
    content = {} if content is None else content
    if not isinstance(content, dict) or content.get("kind", "Config") != "Config":
        raise ValueError("it is not a kubeconfig")
    for entry_type in _ENTRY_TYPES:
        listed = content.get(f"{entry_type}s") or []
        if not isinstance(listed, list) or not all(
            isinstance(each, dict) and isinstance(each.get(entry_type) or {}, dict) for each in listed
        ):
            raise ValueError(f"its {entry_type}s are not a list of entries")
    return content


def _is_written_by_orchestra(value: Mapping[str, Any] | None) -> bool:
    extensions = (value or {}).get("extensions")
    return isinstance(extensions, list) and _MARK in extensions


def _with_origin(extensions: list[Any], origin: Origin) -> list[Any]:
    others = [
        each for each in extensions if not (isinstance(each, dict) and each.get("name") == _ORIGIN_EXTENSION)
    ]
    recorded = {
        "local-master": origin.local_master,
        "context": origin.context,
        "direct": origin.direct,
        "masters": list(origin.masters),
    }
    return [*others, {"name": _ORIGIN_EXTENSION, "extension": recorded}]


def _origin_of(entries: Entries) -> Origin:
    for each in entries.cluster["extensions"]:
        match each:
            case {"extension": {"local-master": str(master), "context": str(context)} as recorded} if (
                each.get("name") == _ORIGIN_EXTENSION
            ):
                masters = tuple(map(str, recorded.get("masters") or ()))
                return Origin(master, context, bool(recorded.get("direct")), masters)
    profile = saved_profiles().get(entries.profile_path)
    return Origin(*origin_from_name(entries.name, profile.masters if profile else [entries.server]))


def with_entries(
    content: Any, entries: Entries, *, overwrite: bool = False, use: bool = True
) -> dict[str, Any]:
    """Returns a kubeconfig with these entries. `use` makes their context the current one.

    Raises: ValueError.
    """
    content = _validated_kubeconfig(content)
    name = entries.name
    updated = {"apiVersion": "v1", "kind": "Config", **content}
    if use:
        updated["current-context"] = name
    context = {"cluster": name, "user": name}
    for entry_type, new in (("cluster", entries.cluster), ("user", entries.user), ("context", context)):
        listed = content.get(f"{entry_type}s") or []
        old = next((each.get(entry_type) or {} for each in listed if each.get("name") == name), None)
        is_replaceable = _is_written_by_orchestra(old)
        if old is not None and not is_replaceable and not overwrite:
            raise ValueError(f'it has another {entry_type} named "{name}": add --name NAME, or --overwrite')
        # Keep the fields that users set themselves, for example with `kubectl config set-context`.
        kept = {
            key: old[key]
            for key in ("namespace", "proxy-url", "extensions")
            if is_replaceable and old and key in old
        }
        value = {"extensions": [_MARK], **kept, **new}
        if entry_type == "cluster":
            value["extensions"] = _with_origin(value["extensions"], entries.origin)
        if entry_type == "context" and entries.namespace:
            value["namespace"] = entries.namespace
        entry = {"name": name, entry_type: value}
        replaced = [entry if each.get("name") == name else each for each in listed]
        updated[f"{entry_type}s"] = replaced if old is not None else [*replaced, entry]
    return updated


def without_entries(content: Any, name: str) -> dict[str, Any]:
    """Returns a kubeconfig without Orchestra's entries of this name. Raises: ValueError."""
    updated = dict(_validated_kubeconfig(content))
    for entry_type in _ENTRY_TYPES:
        listed = updated.get(f"{entry_type}s") or []
        updated[f"{entry_type}s"] = [
            each
            for each in listed
            if each.get("name") != name or not _is_written_by_orchestra(each.get(entry_type))
        ]
    if updated.get("current-context") == name and all(
        each.get("name") != name for each in updated["contexts"]
    ):
        updated["current-context"] = ""
    return updated


def _read(file: str) -> dict[str, Any]:
    try:
        with open(os.path.expanduser(file), "rb") as opened:
            # The extra byte reveals a file that is longer than BYTES_MAX.
            return _validated_kubeconfig(read_value(opened.read(BYTES_MAX + 1)))
    except Unreadable as problem:
        # The file is not valid YAML or JSON.
        raise OrchestraError(f"{file}:{problem.line}: {problem.message}") from None
    except (OSError, ValueError) as problem:
        raise OrchestraError(f"cannot read {file}: {problem}") from None


def current_context(file: str) -> str:
    """Reads the name of a file's current context, or "". Raises: OrchestraError."""
    return str(_read(file).get("current-context") or "")


def is_empty(file: str) -> bool:
    """Whether a file has neither entries nor other settings. Raises: OrchestraError."""
    return not any(value for key, value in _read(file).items() if key not in ("apiVersion", "kind"))


def read_orchestra_entries(file: str) -> list[Entries]:
    """Reads the clusters and users that Orchestra has written into a file. Raises: OrchestraError."""
    content = _read(file)
    users = {str(each.get("name")): each.get("user") for each in content.get("users") or []}
    found = []
    for entry in content.get("clusters") or []:
        name = str(entry.get("name"))
        cluster = entry.get("cluster")
        if _is_written_by_orchestra(cluster) and _is_written_by_orchestra(users.get(name)):
            entries = Entries(name, cluster, users[name])
            found.append(entries._replace(origin=_origin_of(entries)))
    return found


def merge_into(file: str, entries: Entries, *, overwrite: bool = False, use: bool = True) -> list[str]:
    """Writes the entries into a file, and returns remarks for the user. Raises: OrchestraError."""
    content, remarks = _rewrite(file, partial(with_entries, entries=entries, overwrite=overwrite, use=use))
    before = (content or {}).get("current-context")
    if use and before and before != entries.name:
        remarks.append(f"To go back to the earlier cluster: kubectl config use-context {before}")
    return remarks


def remove_from(file: str, name: str) -> list[str]:
    """Removes Orchestra's entries of a name, and returns remarks for the user. Raises: OrchestraError."""
    return _rewrite(file, partial(without_entries, name=name))[1]


def _rewrite(file: str, change: Callable[[Any], dict[str, Any]]) -> tuple[Any, list[str]]:
    """Changes a file under kubectl's lock. Returns its earlier content, and remarks. Raises: OrchestraError.

    A file that cannot be parsed is left as it is. Rewriting loses comments, so a file that has any is backed
    up first.
    """
    unresolved_path = Path(os.path.expanduser(file))
    path = file_to_replace(unresolved_path)
    remarks = []
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with _locked(unresolved_path):
            data = b""
            with contextlib.suppress(FileNotFoundError), path.open("rb") as opened:
                data = opened.read(BYTES_MAX + 1)
            content = read_value(data)
            updated = change(content)
            text = yaml_text(updated).encode()
            # Make sure that the user's other entries survive the round trip through YAML.
            if read_value(text) != updated:
                raise ValueError("it has a value that would change")
            if updated == content:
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
    return content, remarks


@contextlib.contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Holds the lock that kubectl takes for its own changes. Raises: OrchestraError, OSError."""
    lock = f"{path}.lock"
    deadline = time.monotonic() + _LOCK_SECONDS
    while True:
        try:
            os.close(os.open(lock, os.O_CREAT | os.O_EXCL | os.O_WRONLY | O_BINARY, 0o600))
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
