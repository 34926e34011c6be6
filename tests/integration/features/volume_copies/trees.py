"""Compares directory trees, and changes them at random."""

import contextlib
import os
import stat
from pathlib import Path

from orchestra_agent.features.volume_copies.copier.tree import BLOCK_BYTES
from orchestra_agent.node.tree_removal import remove_tree


def facts(root):
    """Read without the copier's own code."""
    found, first = {}, {}
    below = [Path(at, name) for at, folders, files in os.walk(root) for name in folders + files]
    for path in sorted([root, *below]):
        s, name = path.lstat(), path.relative_to(root)
        content = path.read_bytes() if stat.S_ISREG(s.st_mode) else path.is_symlink() and path.readlink()
        attributes = path.is_symlink() or {key: os.getxattr(path, key) for key in os.listxattr(path)}
        found[name] = (
            s.st_mode,
            s.st_uid,
            s.st_gid,
            s.st_mtime_ns,
            content,
            attributes,
            first.setdefault(s.st_ino, name),
        )
    return found


def change(data, rng, block=BLOCK_BYTES):
    def pick():
        return data.joinpath(*rng.choices("abc", k=rng.randint(1, 2)))

    def write(path):
        with open(os.open(path, os.O_WRONLY | os.O_CREAT), "wb") as file:
            file.seek(rng.randrange(3 * block))
            file.write(rng.choice((rng.randbytes(9), bytes(2 * block))))

    changes = (
        *(write, write, Path.mkdir, Path.unlink, remove_tree),
        lambda path: path.symlink_to(rng.choice("abc")),
        lambda path: os.link(pick(), path, follow_symlinks=False),
        lambda path: path.rename(pick()),
        lambda path: os.truncate(path, rng.randrange(3 * block)),
        lambda path: os.setxattr(path, f"user.{rng.choice('ab')}", rng.randbytes(2)),
    )
    for _ in range(25):
        # Many draws make no sense, such as a directory in a file.
        with contextlib.suppress(OSError):
            rng.choice(changes)(pick())
