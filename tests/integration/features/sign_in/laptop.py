"""Runs `orchestra login` and kubectl as a user does."""

import asyncio
import json
import re
import shlex
import sys
from pathlib import Path

from tests.integration.kubernetes.kubectl import Kubectl, Said


class Laptop:
    """A user's machine, without credentials and without a screen. Commands run in processes of their own."""

    def __init__(self, folder: Path, provider):
        self.shell = Kubectl(folder, "", b"", "")
        self.shell.kubeconfig.unlink()
        self.config = folder / ".orchestra/config.yaml"
        self.shell.environment["ORCHESTRA_CONFIG"] = str(self.config)
        for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER"):
            self.shell.environment.pop(name, None)
        self._provider = provider

    async def orchestra(self, line) -> Said:
        return await self.shell.run(f"-m orchestra {line}", program=sys.executable)

    async def signing_in(self, command, login, *, before=None) -> Said:
        """Runs a command, and signs in on the first page that it prints. `before` gets that URL first."""
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            *command, stdout=pipe, stderr=pipe, env=self.shell.environment
        )
        try:
            printed = b""
            while not (url := re.search(rb"https?://\S+", printed)):
                line = await process.stderr.readline()
                assert line, printed
                printed += line
            if before is not None:
                await before(url[0].decode())
            self.page = await self._provider.visit(url[0].decode(), login)
            out, err = await process.communicate()
        finally:
            if process.returncode is None:
                process.kill()
                await process.communicate()
        return Said(process.returncode, out.decode(), (printed + err).decode())

    async def login(self, line, login, **options) -> Said:
        return await self.signing_in(
            [sys.executable, "-m", "orchestra", *shlex.split(line)], login, **options
        )

    @property
    def login_file(self) -> Path:
        (file,) = self.config.parent.glob("logins/login" + "?" * 16)
        return file

    def let_token_expire(self):
        content = json.loads(self.login_file.read_text())
        self.login_file.write_text(
            json.dumps(content | {"id_token": "old", "renew_at": 0.0, "expires_at": 0.0})
        )
