"""Chooses the files of a folder that go into an image, for `orchestra push`.

Files are left out according to .dockerignore and the other files in `_DOCKER_IGNORES`. Unless there is a
.dockerignore, .gitignore files apply too.
"""

import os
import posixpath
import re
import stat
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.features.registry.building.dockerignore import DockerIgnore
from orchestra.features.registry.building.text_files import lines_of
from orchestra.images.trees import BuildError

FILES_MAX: Final = 200_000
# These names are left out even if no ignore file lists them: version control, secrets, and what Python and
# editors leave behind. Vim creates a file named 4913 before it saves.
IGNORED_BY_DEFAULT: Final = re.compile(
    r"\.(git|hg|svn|env|envrc|DS_Store|(mypy|ruff|pytest)_cache)|\.env\..*|__pycache__|Thumbs\.db"
    r"|.*~|\..*\.sw[a-px]|\.#.*|#.*#|4913|.*___jb_(tmp|old)___"
)
# The files that one of these ignore files excludes for Docker or Podman are excluded here too.
_DOCKER_IGNORES: Final = (".dockerignore", "Dockerfile.dockerignore", ".containerignore")
# A function that matches a path against one .gitignore: True (ignored), False (included) or None (no match).
_Rules = Callable[[str], bool | None]


class FileEntry(NamedTuple):
    """A file, link or folder that goes into an image."""

    # Its path in the image, without the leading slash.
    name: str
    # Its path on this machine.
    source: str
    status: os.stat_result


def entries_of(
    folder: Path, target: str, included: Sequence[str] = (), *, ignores: bool = True
) -> list[FileEntry]:
    """Returns the files, links and folders in `folder` that go into the image below `target`, sorted.

    `included` lists paths in the folder that go in even if they would be ignored. With `ignores` false,
    neither the ignore files nor the defaults (IGNORED_BY_DEFAULT and virtual environments) apply.

    Raises: BuildError, OSError.
    """
    wanted = {posixpath.normpath(each.replace(os.sep, "/")) for each in included}
    for path in wanted:
        if path.split("/")[0] in ("", ".", "..") or not os.path.lexists(folder / path):
            raise BuildError(f"--include: {folder} has no {path}; write the path from that folder on")
    present = [name for name in _DOCKER_IGNORES if ignores and os.path.lexists(folder / name)]
    docker_ignores = [DockerIgnore(folder / name) for name in present]
    uses_gitignore = ignores and ".dockerignore" not in present
    found = []
    # The folders to visit, each as (path prefix, .gitignore rules from the innermost outwards, inherited).
    # `inherited` is the default for the folder's entries: True to ignore them, False to include them (at or
    # below a folder in `included`), or None to let the ignore files decide.
    waiting: list[tuple[str, list[_Rules], bool | None]] = [("", [], None)]
    while waiting:
        prefix, rules, inherited = waiting.pop()
        gitignore = folder / prefix / ".gitignore"
        if uses_gitignore and os.path.lexists(gitignore):
            rules = [_read_gitignore(gitignore, prefix), *rules]
        for each in list(os.scandir(folder / prefix)):
            path = prefix + each.name
            is_folder = each.is_dir(follow_symlinks=False)
            # True means ignore, False include, and None that there is no decision yet.
            verdict = inherited
            if path in wanted:
                verdict = False
            elif ignores and _is_ignored_by_default(each):
                verdict = True
            if verdict is None and _is_ignored(rules, f"{path}/" if is_folder else path):
                verdict = True
            ignoring = [docker for docker in docker_ignores if verdict is None and docker.ignores(path)]
            ignored = verdict or bool(ignoring)
            if not ignored and (is_folder or each.is_symlink() or each.is_file()):
                found.append(FileEntry(f"{target}/{path}", each.path, each.stat(follow_symlinks=False)))
            # A folder that Docker's ignore files exclude is still visited if a path in it could be included
            # again.
            if is_folder and not verdict and all(docker.looks_inside for docker in ignoring):
                waiting.append((f"{path}/", rules, verdict))
            elif is_folder and any(other.startswith(f"{path}/") for other in wanted):
                # The folder is ignored, but an explicitly included path lies below it.
                waiting.append((f"{path}/", rules, True))
        if len(found) > FILES_MAX:
            raise BuildError(f"{folder} has more than {FILES_MAX} files: leave some out in .dockerignore")
    return sorted(found)


def executable_entry(name: str, source: Path) -> FileEntry:
    """Returns a FileEntry for a file that is executable in the image, whatever its mode is here."""
    status = source.stat()
    times = {"st_mtime_ns": status.st_mtime_ns, "st_ctime_ns": status.st_ctime_ns}
    return FileEntry(name, str(source), os.stat_result((status.st_mode | stat.S_IXUSR, *status[1:]), times))


def _is_ignored_by_default(entry: os.DirEntry[str]) -> bool:
    """Returns whether an entry matches IGNORED_BY_DEFAULT, or is a Python or conda virtual environment."""
    marks = ("pyvenv.cfg", "conda-meta") if entry.is_dir(follow_symlinks=False) else ()
    return bool(IGNORED_BY_DEFAULT.fullmatch(entry.name)) or any(
        os.path.exists(f"{entry.path}/{each}") for each in marks
    )


def _is_ignored(rules: Sequence[_Rules], path: str) -> bool:
    return next((verdict for each in rules if (verdict := each(path)) is not None), False)


def _read_gitignore(file: Path, prefix: str) -> _Rules:
    """Parses a .gitignore. `prefix` is its folder within the tree, such as "src/", or "" at the top."""
    from pathspec import GitIgnoreSpec

    try:
        spec = GitIgnoreSpec.from_lines(lines_of(file))
    except (ValueError, re.error) as error:
        raise BuildError(f"{file}: {error}") from None
    # pathspec's `include` is True if the path is ignored, and False if a `!` pattern matches it.
    return lambda path: spec.check_file(path.removeprefix(prefix)).include
