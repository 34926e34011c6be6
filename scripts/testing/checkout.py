"""Asks git which files a checkout has, and how they differ from a commit."""

import subprocess
from pathlib import Path


class GitError(Exception):
    """A git command has failed. The message is git's own."""


def git(root: Path, *words: str) -> str:
    """Runs git in a checkout and returns its output."""
    done = subprocess.run(
        ["git", *words], cwd=root, capture_output=True, text=True, errors="replace", check=False
    )
    if done.returncode:
        raise GitError(done.stderr.strip() or f"git {' '.join(words)} has failed")
    return done.stdout


def _paths(root: Path, verb: str, *words: str) -> list[str]:
    return git(root, verb, "-z", *words).split("\0")[:-1]


def files(root: Path) -> list[str]:
    """Returns the paths of the files in the working tree that git does not ignore, committed or not."""
    listed = _paths(root, "ls-files", "--cached", "--others", "--exclude-standard")
    return sorted({path for path in listed if (root / path).is_file()})


def changed_files(root: Path, commit: str) -> list[str]:
    """Returns the paths of the files that were added, edited or deleted since a commit, committed or not."""
    tracked = _paths(root, "diff", "--name-only", "--no-renames", commit, "--")
    return sorted({*tracked, *_paths(root, "ls-files", "--others", "--exclude-standard")})


def text_at(root: Path, commit: str, path: str) -> str:
    """Returns what a file contained in a commit. A file that did not exist is empty."""
    if not _paths(root, "ls-tree", "--name-only", commit, "--", path):
        return ""
    return git(root, "show", f"{commit}:{path}")


def default_base(root: Path) -> tuple[str, str]:
    """Returns the commit that the current change starts from, and a description of that change.

    That is where the branch has left its upstream. Without an upstream, the change is what is not committed yet.
    If that leaves nothing, it is the last commit.
    """
    for upstream in ("@{upstream}", "origin/HEAD"):
        try:
            name = git(root, "rev-parse", "--abbrev-ref", upstream).strip()
            base = git(root, "merge-base", "HEAD", upstream).strip()
        except GitError:
            continue
        if changed_files(root, base):
            return base, f"since {name}"
    if changed_files(root, "HEAD"):
        return "HEAD", "since the last commit"
    return "HEAD~1", "in the last commit"
