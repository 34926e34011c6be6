"""The working files of a build: a scratch folder that is removed afterwards, and a cache for later builds.

A build makes either a container image, or the archives from which Orchestra is installed on other machines.
The cache has one subfolder for each `kind` of cached file, and evicts the least recently used entries.
"""

import contextlib
import itertools
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Literal

from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import cache_folder
from orchestra.images.oci.digests import digest_of

# The subfolders of the cache. `orchestra uninstall` deletes them.
CacheKind = Literal[
    "debian", "haproxies", "images", "layers", "libraries", "packages", "programs", "pythons", "rattler",
    "releases", "restic", "wheels",
]  # fmt: skip


class BuildWorkspace:
    """The scratch folder and the cache of one build. `report` shows a progress message or a warning."""

    def __init__(self, cache: Path, scratch: Path, report: Callable[[str], None]) -> None:
        self._cache = cache
        self.scratch = scratch
        self.report = report
        self._numbers = itertools.count()

    def new_path(self) -> Path:
        """Returns an unused path for a file or a folder that is removed when the build ends."""
        return self.scratch / str(next(self._numbers))

    def cache_path(self, kind: CacheKind, key: object) -> Path:
        """Returns the path of a key's entry in the cache, and marks the entry as used if it exists.

        The entry is named after the SHA-256 of the key's repr, which must be the same in every build.
        """
        # The digest has the form `sha256:HEX`.
        path = self._cache / kind / digest_of(ascii(key).encode()).partition(":")[2]
        with contextlib.suppress(FileNotFoundError):
            os.utime(path)
        return path

    def add_to_cache(self, source: Path, cached: Path, count_max: int) -> None:
        """Moves `source` to `cached`, a result of `cache_path`.

        Then it evicts entries from the cache's subfolder that contains `cached`, until at most `count_max`
        remain.
        """
        cached.parent.mkdir(exist_ok=True)
        try:
            source.rename(cached)
        except OSError:
            # A concurrent build may have stored the same entry first.
            if not cached.exists():
                raise
        entries = list(cached.parent.iterdir())
        if len(entries) > count_max:
            # Entries are evicted by moving them to the scratch folder. A concurrent build may evict the same
            # entry, or have it open, which prevents the move on Windows.
            with contextlib.suppress(FileNotFoundError, PermissionError):
                for old in sorted(entries, key=os.path.getmtime)[:-count_max]:
                    old.rename(self.new_path())

    def check_free_space(self, size: int) -> None:
        """Raises OrchestraError unless the disk has room for `size` bytes."""
        if size > shutil.disk_usage(self.scratch).free:
            raise OrchestraError(
                f"{self._cache} has no room for {size} bytes: set XDG_CACHE_HOME to a larger disk"
            )


@contextlib.contextmanager
def open_workspace(report: Callable[[str], None], cache: Path | None = None) -> Iterator[BuildWorkspace]:
    """Opens a BuildWorkspace for the block. The default cache is the user's cache folder.

    Its scratch folder is in the cache and not in /tmp, which is often kept in memory.

    Raises: OrchestraError.
    """
    cache = (cache or Path(cache_folder())).absolute()
    try:
        cache.mkdir(mode=0o700, parents=True, exist_ok=True)
        # Errors in the cleanup are ignored, because after Ctrl-C a thread may still write to the folder.
        scratch = tempfile.TemporaryDirectory(prefix="scratch-", dir=cache, ignore_cleanup_errors=True)
    except OSError as error:
        raise OrchestraError(f"cannot write to {cache}: {error.strerror}; set XDG_CACHE_HOME") from error
    with scratch as name:
        yield BuildWorkspace(cache, Path(name), report)
