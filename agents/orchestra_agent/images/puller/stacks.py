"""Computes how overlayfs merges the unpacked layers of an image.

A *stack* is an image's list of layers, the base first. A layer *implies* a directory if its tar archive has
entries inside the directory, but no entry for the directory itself.
"""

import itertools
import json
import os
import stat
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from orchestra_agent.images.layout import FILES_FOLDER, METADATA_FILE
from orchestra_agent.images.puller import overlay
from orchestra_agent.images.puller.attributes import read_attributes, write_attributes
from orchestra_agent.images.puller.limits import LayerRejected
from orchestra_agent.images.puller.paths import resolve_links


class UnpackedLayer(NamedTuple):
    # The root directory of the layer's files.
    files: Path
    size_bytes: int
    # The directories that the layer implies, relative to `files`.
    implied: frozenset[str]
    # The directories that directly contain a whiteout.
    with_whiteouts: frozenset[str]
    # Whether the layer has stand-ins, as overlay.py describes them.
    has_stand_ins: bool


def read_layer(folder: Path) -> UnpackedLayer:
    """Reads the metadata of the layer in this folder, in which two keys are optional. Raises: OSError."""
    metadata = json.loads((folder / METADATA_FILE).read_bytes())
    return UnpackedLayer(
        folder / FILES_FOLDER,
        metadata["size_bytes"],
        implied=frozenset(metadata["implied"]),
        with_whiteouts=frozenset(metadata.get("with_whiteouts", ())),
        has_stand_ins=metadata.get("has_stand_ins", False),
    )


class _LayerEntry(NamedTuple):
    """The file or directory that one layer has at a path, after following that layer's symbolic links."""

    layer: UnpackedLayer
    # The resolved path, relative to the layer's root.
    path: str
    is_directory: bool

    @property
    def absolute_path(self) -> str:
        return f"{self.layer.files}/{self.path}"


def make_directory_fixup_layer(stack: Sequence[UnpackedLayer], top: Path) -> bool:
    """Makes an extra top layer at `top`, if overlayfs would otherwise show some directories wrongly.

    There are two causes. First, overlayfs takes a directory's owner, mode and attributes from the highest
    layer, even if that layer only implies the directory. For example, a layer whose archive has only tmp/x
    gets a tmp with a default mode, which hides the mode 1777 of the base's /tmp. The correct metadata, as in
    containerd, is that of the lower layer. Second, overlayfs shows whiteouts in the listing of a directory
    that exists in only one layer. The layers themselves cannot be corrected, since images share them.

    Returns whether the extra layer was made. An image without layers always gets one, as its empty root.
    """
    # By a directory's path: the layers whose contents overlayfs shows in it, the highest first.
    merged = {"": list(reversed(stack))}
    # By the same path: what each layer has there, even if a higher layer hides it, the highest first.
    found = {"": [_LayerEntry(layer, "", is_directory=True) for layer in merged[""]]}
    # By the same path: the absolute path of the directory that has the correct metadata.
    metadata_sources: dict[str, str] = {}
    to_fix = []
    candidates = itertools.chain(
        *(each.implied for each in stack[1:]), *(each.with_whiteouts for each in stack)
    )
    for path in sorted(_with_parents(candidates)):
        parent, name = os.path.split(path)
        found[path] = [each for parent_entry in found[parent] if (each := _look_up(parent_entry, name))]
        layers = merged[path] = _merged_layers(merged[parent], path)
        if layers:
            shown = f"{layers[0].files}/{path}"
            metadata_sources[path] = _metadata_source(found[path], layers[0])
            lists_whiteouts = len(layers) == 1 and path in layers[0].with_whiteouts
            if lists_whiteouts or (
                metadata_sources[path] != shown
                and _permissions(metadata_sources[path]) != _permissions(shown)
            ):
                to_fix.append(path)
    if stack and not to_fix:
        return False
    top.mkdir()
    top.chmod(0o755)
    paths = sorted(_with_parents(to_fix))
    for path in paths:
        (top / path).mkdir()
    for path in reversed(paths):
        _copy_metadata(metadata_sources[path], top / path)
    return True


def _look_up(parent_entry: _LayerEntry, name: str) -> _LayerEntry | None:
    if not parent_entry.is_directory:
        return None
    root = f"{parent_entry.layer.files}/"
    path = os.path.join(parent_entry.path, name)
    try:
        mode = os.lstat(root + path).st_mode
        if stat.S_ISLNK(mode):
            resolved = resolve_links(
                os.fsencode(root), os.fsencode(path), directories=(), count_work=lambda: None
            )
            path = os.fsdecode(resolved)
            mode = os.lstat(root + path).st_mode
    except (FileNotFoundError, NotADirectoryError, LayerRejected):
        return None
    return _LayerEntry(parent_entry.layer, path, stat.S_ISDIR(mode))


def _merged_layers(layers: Sequence[UnpackedLayer], path: str) -> list[UnpackedLayer]:
    """Returns the layers that overlayfs merges for a directory, given those for its parent, highest first."""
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


def _metadata_source(found: Sequence[_LayerEntry], highest: UnpackedLayer) -> str:
    """Returns the directory from which a merged directory should get its owner, mode and attributes.

    Starting at the layer `highest`, it skips downwards past each layer that only implies the directory.
    """
    source, *lower = itertools.dropwhile(lambda each: each.layer is not highest, found)
    for each in lower:
        if source.path not in source.layer.implied or not each.is_directory:
            break
        source = each
    return source.absolute_path


def flatten(layers: Sequence[str], target: Path, check: Callable[[], None] = lambda: None) -> None:
    """Makes a directory of hard links to the files that an overlay of the layers shows.

    `layers` are directories, from the lowest to the highest. `check` is called before each directory is made,
    and may raise an error if the disk is full.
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
    for name, origin in shown.items():
        if isinstance(origin, list):
            flatten(origin, target / name, check)
        else:
            os.link(origin, f"{target}/{name}", follow_symlinks=False)
    _copy_metadata(layers[-1], target)


def _with_parents(paths: Iterable[str]) -> set[str]:
    """Returns the paths together with all their parent directories, except the root."""
    found: set[str] = set()
    for path in paths:
        while path and path not in found:
            found.add(path)
            path = os.path.dirname(path)
    return found


def _permissions(directory: str) -> tuple[int, int, int, dict[bytes, bytes]]:
    status = os.lstat(directory)
    return status.st_mode, status.st_uid, status.st_gid, read_attributes(os.fsencode(directory))


def _copy_metadata(source: str, directory: Path) -> None:
    status = os.lstat(source)
    if overlay.can_change_owners():
        os.chown(directory, status.st_uid, status.st_gid)
    write_attributes(os.fsencode(directory), read_attributes(os.fsencode(source)))
    directory.chmod(stat.S_IMODE(status.st_mode))
    os.utime(directory, ns=(status.st_mtime_ns, status.st_mtime_ns))
