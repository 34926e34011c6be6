"""Caches what real Kubernetes has answered, for the tests that compare Orchestra with it.

Running real Kubernetes takes most of the CPU time of these tests, and its answers do not depend on our code. So the
first run on a machine records them in the cache of the tools, and later runs start only Orchestra. A recording is
keyed by all that the answers depend on. With `--exhaustive`, every test asks real Kubernetes again.
"""

import hashlib
import json
import shutil
import uuid
from pathlib import Path
from typing import Any

import pytest

from scripts.installer.programs import TOOLS

_FOLDER = TOOLS / "recordings"
# This module has the flags and settings of the real cluster.
_CLUSTER_SETUP = Path(__file__).with_name("real_kubernetes.py")


def installed(*programs: str) -> list[str]:
    """Returns a text for each program that changes when the program is replaced."""
    files = [Path(shutil.which(name) or name).stat() for name in programs]
    return [f"{name} {file.st_size} {file.st_mtime_ns}" for name, file in zip(programs, files, strict=True)]


class Recording:
    """The answers of real Kubernetes to one set of inputs. An input that is a Path stands for the file's content.

    `answers` is the recorded JSON value, or None if the test has to ask real Kubernetes.
    """

    def __init__(self, config: pytest.Config, name: str, *inputs: str | Path) -> None:
        texts = [each.read_text() if isinstance(each, Path) else each for each in (_CLUSTER_SETUP, *inputs)]
        key = hashlib.sha256(json.dumps(texts).encode()).hexdigest()[:16]
        self._file = _FOLDER / f"{name}-{key}.json"
        self.answers: Any = None
        if self._file.exists() and not config.getoption("exhaustive"):
            self.answers = json.loads(self._file.read_text())

    def save(self, answers: object) -> None:
        _FOLDER.mkdir(parents=True, exist_ok=True)
        # Another test run may read or write the file at the same time.
        partial = self._file.with_suffix(f".{uuid.uuid4().hex}")
        partial.write_text(json.dumps(answers))
        partial.replace(self._file)

    def discard(self) -> None:
        """Makes the next run ask real Kubernetes. Call it after a failure, so that no stale answer can repeat it."""
        self._file.unlink(missing_ok=True)
