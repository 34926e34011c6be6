"""What the command line writes to its standard output when that is a file."""

import subprocess
import sys
from pathlib import Path

from tests.unit.cli.test_archives import archive


def test_standard_output_is_appended_to(tmp_path: Path) -> None:
    (tmp_path / "out").write_text("before ")
    code = (
        "import io, sys, tarfile; from pathlib import Path; from orchestra.cli.pods.archives import unpack;"
        "unpack(io.BytesIO(sys.stdin.buffer.read()), 'd', Path('/dev/stdout'), print)"
    )
    with (tmp_path / "out").open("ab") as out:
        subprocess.run(
            [sys.executable, "-c", code],
            input=archive(("d", "text")).read(),
            stdout=out,
            check=True,
            timeout=60,
        )
    assert (tmp_path / "out").read_text() == "before text"
