"""Tests the permissions of a file into which a credential is printed."""

import io
import os
import stat
from pathlib import Path

from orchestra.cli.printing.output import parse_output_format
from orchestra.cli.standard_output import make_private
from orchestra.pb import core


def test_only_a_regular_file_is_made_private(tmp_path: Path) -> None:
    file, pipe = tmp_path / "file", tmp_path / "pipe"
    file.touch()
    os.mkfifo(pipe)
    for path, mode in ((file, 0o600), (pipe, 0o664)):
        path.chmod(0o664)
        with open(os.open(path, os.O_RDWR), "w") as out:
            make_private(out)
        assert stat.S_IMODE(path.stat().st_mode) == mode
    make_private(io.StringIO())


def test_a_printed_secret_makes_the_file_private(tmp_path: Path) -> None:
    path = tmp_path / "file"
    for obj, mode in ((core.ConfigMap(), 0o644), (core.Secret(), 0o600)):
        with path.open("w") as out:
            path.chmod(0o644)
            parse_output_format("yaml").write(out, [obj], as_list=False)
        assert stat.S_IMODE(path.stat().st_mode) == mode
