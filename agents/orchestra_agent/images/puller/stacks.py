"""Combines an image's layers as overlayfs does, in order to repair directories' modes or to flatten them."""

import itertools
import json
import os
import stat
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from orchestra_agent.images.layout import FACTS, FILES
from orchestra_agent.images.puller import overlay
from orchestra_agent.images.puller.attributes import read_attributes, write_attributes
from orchestra_agent.images.puller.limits import Refused
from orchestra_agent.images.puller.paths import follow


class Unpacked(NamedTuple):
    """A layer that is unpacked on the disk."""

    files: Path
    size_bytes: int
    # The directories that the layer's archive has files in, but does not list itself.
    implied: frozenset[str]
    with_whiteouts: frozenset[str]


def read_layer(folder: Path) -> Unpacked:
    """Reads what is known about the layer in this folder, which 0.4.0 may have unpacked. Raises: OSError."""
    facts = json.loads((folder / FACTS).read_bytes())
    directories = (frozenset(facts.get(key, ())) for key in ("implied", "with_whiteouts"))
    return Unpacked(folder / FILES, facts["size_bytes"], *directories)


class _Found(NamedTuple):
    """What one layer has at a path, if its own links are followed."""

    layer: Unpacked
    # The path without links.
    path: str
    is_directory: bool

    @property
    def full(self) -> str:
        return f"{self.layer.files}/{self.path}"


def restore_parents(stack: Sequence[Unpacked], top: Path) -> bool:
    """Makes an extra layer at `top` that makes directories look as under containerd, if one is needed.

    overlayfs shows a directory's owner, mode and attributes from the highest layer, even if that layer only
    implies the directory: a layer with just tmp/x would close /tmp. It also lists the whiteouts of a
    directory that only one layer has. The layer itself cannot be mended, since images share it. Returns
    whether the extra layer was made.
    """
    # For each directory, `found` has what any layer has there and `merged` the layers whose files it shows,
    # both the highest first. `models` has the directory that it should look like.
    merged = {"": list(reversed(stack))}
    found = {"": [_Found(layer, "", True) for layer in merged[""]]}
    models: dict[str, str] = {}
    spoiled = []
    doubtful = itertools.chain(
        *(each.implied for each in stack[1:]), *(each.with_whiteouts for each in stack)
    )
    for path in sorted(_with_parents(doubtful)):
        parent, name = os.path.split(path)
        found[path] = [each for above in found[parent] if (each := _look_up(above, name))]
        layers = merged[path] = _merging(merged[parent], path)
        if layers:
            shown = f"{layers[0].files}/{path}"
            models[path] = _model(found[path], layers[0])
            lists_whiteouts = len(layers) == 1 and path in layers[0].with_whiteouts
            if lists_whiteouts or (models[path] != shown and _access(models[path]) != _access(shown)):
                spoiled.append(path)
    if stack and not spoiled:
        return False
    top.mkdir()
    top.chmod(0o755)
    paths = sorted(_with_parents(spoiled))
    for path in paths:
        (top / path).mkdir()
    for path in reversed(paths):
        _copy_status(models[path], top / path)
    return True


def _look_up(above: _Found, name: str) -> _Found | None:
    if not above.is_directory:
        return None
    root = f"{above.layer.files}/"
    path = os.path.join(above.path, name)
    try:
        if stat.S_ISLNK(mode := os.lstat(root + path).st_mode):
            path = os.fsdecode(follow(os.fsencode(root), os.fsencode(path), (), lambda: None))
            mode = os.lstat(root + path).st_mode
    except (FileNotFoundError, NotADirectoryError, Refused):
        return None
    return _Found(above.layer, path, stat.S_ISDIR(mode))


def _merging(layers: Sequence[Unpacked], path: str) -> list[Unpacked]:
    """Returns the layers whose files a directory shows, given those of its parent."""
    merged = []
    for layer in layers:
        try:
            if not stat.S_ISDIR(os.lstat(f"{layer.files}/{path}").st_mode):
                break
        except FileNotFoundError:
            continue
        merged.append(layer)
        if overlay.is_opaque(f"{layer.files}/{path}"):
            break
    return merged


def _model(found: Sequence[_Found], highest: Unpacked) -> str:
    """Returns the directory from which containerd takes the status: the nearest one that a layer lists."""
    model, *lower = itertools.dropwhile(lambda each: each.layer is not highest, found)
    for each in lower:
        if model.path not in model.layer.implied or not each.is_directory:
            break
        model = each
    return model.full


def flatten(layers: Sequence[str], target: Path, check: Callable[[], None] = lambda: None) -> None:
    """Makes a directory of hard links to what an overlay of the layers shows. The base is first.

    `check` is called before each directory is made.
    """
    check()
    target.mkdir()
    # Maps each name to its file, or to the directories that merge into one, the base first.
    shown: dict[str, list[str] | str] = {}
    for layer in layers:
        with os.scandir(layer) as listing:
            for entry in listing:
                lower = shown.pop(entry.name, None)
                if entry.is_dir(follow_symlinks=False):
                    kept = lower if isinstance(lower, list) and not overlay.is_opaque(entry.path) else []
                    shown[entry.name] = [*kept, entry.path]
                elif not overlay.is_whiteout(entry.stat(follow_symlinks=False)):
                    shown[entry.name] = entry.path
    for name, what in shown.items():
        if isinstance(what, list):
            flatten(what, target / name, check)
        else:
            os.link(what, f"{target}/{name}", follow_symlinks=False)
    _copy_status(layers[-1], target)


def _with_parents(paths: Iterable[str]) -> set[str]:
    """Returns the paths together with all their parent directories, except the root."""
    found: set[str] = set()
    for path in paths:
        while path and path not in found:
            found.add(path)
            path = os.path.dirname(path)
    return found


def _access(directory: str) -> tuple[int, int, int, dict[bytes, bytes]]:
    status = os.lstat(directory)
    return status.st_mode, status.st_uid, status.st_gid, read_attributes(os.fsencode(directory))


def _copy_status(model: str, directory: Path) -> None:
    status = os.lstat(model)
    if overlay.keeps_owners():
        os.chown(directory, status.st_uid, status.st_gid)
    write_attributes(os.fsencode(directory), read_attributes(os.fsencode(model)))
    directory.chmod(stat.S_IMODE(status.st_mode))
    os.utime(directory, ns=(status.st_mtime_ns, status.st_mtime_ns))
