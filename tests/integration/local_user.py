"""Root or an ordinary user, who types `orchestra` commands that manage a local cluster."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from orchestra.hosts.local.process import descendants
from orchestra.hosts.services.state import pid_of, process_identity
from tests.integration.netns_cluster import ORCHESTRA
from tests.integration.network import as_nobody
from tests.waiting import DEADLINE_SECONDS


class User:
    """Types commands in a home directory of their own."""

    def __init__(self, home: Path, name: str, *, through: Sequence[str] = ()) -> None:
        """`through` is a command that replaces the usual way to become an ordinary user."""
        self.home = home
        self.data_dir = home / ".local/share/orchestra/cluster"
        self._through = (
            () if name == "root" else through or (sys.executable, as_nobody.__file__, "--equipped")
        )
        if name != "root":
            os.chown(home, as_nobody.NOBODY, as_nobody.NOBODY)

    @contextmanager
    def start(self, line: str) -> "Iterator[subprocess.Popen[str]]":
        environment = os.environ | {"HOME": str(self.home), "TMPDIR": str(self.home)}
        for name in ("ORCHESTRA_STATE_DIR", "XDG_DATA_HOME"):
            environment.pop(name, None)
        process = subprocess.Popen(
            [*self._through, sys.executable, "-P", "-c", ORCHESTRA, *line.split()],
            cwd=self.home, env=environment, text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip
        with process:
            try:
                yield process
            except BaseException:
                process.terminate()
                raise

    def type(self, line: str, *, stdin: str = "", code: int = 0) -> str:
        """Returns a command's output. It also fails if a background process keeps the output's pipe open."""
        with self.start(line) as process:
            said, _ = process.communicate(stdin, timeout=2 * DEADLINE_SECONDS)
        assert process.returncode == code, said
        return said

    def records(self) -> list[dict]:
        return [json.loads(path.read_text()) for path in self.data_dir.parent.glob("running/*")]

    def processes(self) -> list[str]:
        """Returns the identities of the only cluster's `up` process and of its descendants."""
        (record,) = self.records()
        root = pid_of(record["process"])
        return [process_identity(pid) for pid in (root, *descendants(root))]
