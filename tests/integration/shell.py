"""Runs command lines against a real API server with a store in memory."""

import io
import shlex
import stat
from dataclasses import dataclass
from pathlib import Path

from orchestra.cli.main import run
from tests.integration.api_master import Master
from tests.integration.clusters import PATIENT_COMMAND


@dataclass(slots=True)
class Shell:
    """Runs command lines in this process. Returns exit code, output and errors."""

    master: Master
    folder: Path

    async def __call__(self, line: str) -> tuple[int, str, str]:
        out, err = io.StringIO(), io.StringIO()
        words = [PATIENT_COMMAND, *shlex.split(line), "--server", self.master.address]
        if "--" in words:
            at = words.index("--")
            words = [*words[:at], *words[-2:], *words[at:-2]]
        code = await run(words, out=out, err=err)
        return code, out.getvalue(), err.getvalue()

    async def good(self, line: str) -> str:
        code, out, err = await self(line)
        assert (code, err) == (0, ""), (line, err)
        return out

    def file(self, name: str, text: str) -> Path:
        path = self.folder / name
        path.write_text(text)
        return path

    def editor(self, *commands: str) -> str:
        """An EDITOR that runs one sed command on each opening."""
        cases = "".join(
            f'{at}) sed -i {shlex.quote(command)} "$1" ;;\n' for at, command in enumerate(commands, 1)
        )
        count = 'n=$(cat "$0.count" 2>/dev/null || echo 0); n=$((n + 1)); echo $n > "$0.count"'
        path = self.file("editor.sh", f'#!/bin/sh\n{count}\ncp "$1" "$0.seen.$n"\ncase $n in\n{cases}esac\n')
        path.chmod(path.stat().st_mode | stat.S_IXUSR)
        return str(path)
