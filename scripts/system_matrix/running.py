"""Runs one row of the matrix."""

import signal
import tempfile
from pathlib import Path

from scripts.harness.walking import walk
from scripts.system_matrix.lan import lan
from scripts.system_matrix.rows import Row
from scripts.system_matrix.story import Site


def run_row(row: Row, wheel: Path, logs: Path, *, hold: bool = False) -> bool:
    """Returns whether all steps succeed. Otherwise the folder `logs` gets the machine's logs.

    With `hold`, a machine that has failed runs until Ctrl-C. Raises: Failed if the machine cannot be made.
    """
    # /tmp may be in memory, or forbid devices and set-uid programs.
    with (
        tempfile.TemporaryDirectory(prefix="orchestra-system-", dir="/var/tmp") as folder,
        lan(),
    ):
        # The root of an unprivileged container is another user here. It looks up names in the inner folder.
        inner = Path(folder, "machine")
        inner.mkdir()
        inner.chmod(0o755)
        with row.boot(inner) as machine:
            site = Site(machine, wheel, logs)
            if walk(site, row.steps, row.summary):
                return True
            site.keep_logs()
            print(f"The logs are in {logs}", flush=True)
            if hold:
                print(f"Look around with: {machine.shell_command()}", flush=True)
                signal.pause()
            return False
