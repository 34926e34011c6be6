"""Combines an image's layers as overlayfs does, in order to repair directories' modes or to flatten them."""

import json
import os
import stat
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from orchestra_agent.images.layout import FACTS, FILES
from orchestra_agent.images.puller import overlay


class Unpacked(NamedTuple):
    """A layer that is unpacked on the disk."""

    files: Path
    size_bytes: int
    # The directories that the layer's archive has files in, but does not list itself.
    implied: frozenset[str]


def visible(folders: Sequence[Path]) -> list[Unpacked]:
    """Returns the layers that no higher layer hides as a whole, the base first."""
    stack: list[Unpacked] = []
    for folder in folders:
        facts = json.loads((folder / FACTS).read_bytes())
        if facts["is_opaque"]:
            stack.clear()
        stack.append(Unpacked(folder / FILES, facts["size_bytes"], frozenset(facts["implied"])))
    return stack


def restore_parents(stack: Sequence[Unpacked], top: Path) -> bool:
    """Makes an extra layer at `top` that restores the owners and modes of directories, if one is needed.

    overlayfs shows a directory's owner and mode from the highest layer, even if that layer only implies the
    directory: a layer with just tmp/x would close /tmp. The layer itself cannot be mended, since images share
    it. Returns whether the extra layer was made.
    """
    # For each directory, `merged` has the layers with files in it, the highest first, and `wanted` has the
    # status that it should show.
    merged = {"": list(reversed(stack))}
    wanted: dict[str, os.stat_result] = {}
    spoiled = []
    for path in sorted(_with_parents([path for layer in stack[1:] for path in layer.implied])):
        found, is_hidden = [], False
        merged[path] = []
        for layer in merged[os.path.dirname(path)]:
            try:
                status = os.lstat(f"{layer.files}/{path}")
            except FileNotFoundError:
                continue
            if not stat.S_ISDIR(status.st_mode):
                break
            found.append((status, path not in layer.implied))
            if not is_hidden:
                merged[path].append(layer)
                is_hidden = overlay.is_opaque(f"{layer.files}/{path}")
        if found:
            shown = found[0][0]
            wanted[path] = next((status for status, is_listed in found if is_listed), shown)
            if _access(wanted[path]) != _access(shown):
                spoiled.append(path)
    if stack and not spoiled:
        return False
    top.mkdir()
    top.chmod(0o755)
    paths = sorted(_with_parents(spoiled))
    for path in paths:
        (top / path).mkdir()
    for path in reversed(paths):
        _copy_status(wanted[path], top / path)
    return True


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
    _copy_status(os.lstat(layers[-1]), target)


def _with_parents(paths: Sequence[str]) -> set[str]:
    """Returns the paths together with all their parent directories, except the root."""
    found: set[str] = set()
    for path in paths:
        while path and path not in found:
            found.add(path)
            path = os.path.dirname(path)
    return found


def _access(status: os.stat_result) -> tuple[int, int, int]:
    return status.st_mode, status.st_uid, status.st_gid


def _copy_status(status: os.stat_result, directory: Path) -> None:
    if overlay.keeps_owners():
        os.chown(directory, status.st_uid, status.st_gid)
    directory.chmod(stat.S_IMODE(status.st_mode))
    os.utime(directory, ns=(status.st_mtime_ns, status.st_mtime_ns))
