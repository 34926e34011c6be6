"""Runs the real kubectl, and other clients of Kubernetes, against a master."""

import asyncio
import json
import os
import shlex
import ssl
from pathlib import Path
from typing import NamedTuple

from orchestra.client import Client
from tests.needs import require


class Said(NamedTuple):
    code: int
    out: str
    err: str


class Kubectl:
    """A user's shell with a kubeconfig. `token` and `tls` serve requests that a test makes itself."""

    def __init__(self, folder: Path, address: str, authorities: bytes, token: str) -> None:
        require("kubectl")
        folder.mkdir(parents=True, exist_ok=True)
        self.folder, self.url, self.token = folder, f"https://{address}", token
        self.tls = ssl.create_default_context(cadata=authorities.decode() or None)
        (folder / "ca.crt").write_bytes(authorities)
        self.kubeconfig = folder / "kubeconfig"
        cluster = {"server": self.url, "certificate-authority": str(folder / "ca.crt")}
        settings = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": token}}],
        }
        self.kubeconfig.write_text(json.dumps(settings))
        kept = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        self.environment = {**kept, "HOME": str(folder), "KUBECONFIG": str(self.kubeconfig)}

    @classmethod
    async def of_new_user(
        cls, owner: Client, address: str, folder: Path, name="admin", groups=("system:masters",)
    ) -> "Kubectl":
        """Makes a user, by default an administrator, who calls the master at `address`."""
        made = await owner.create_user(name, groups=groups)
        return cls(folder, address, made.certificate.authorities, made.token)

    def in_folder(self, folder: Path) -> "Kubectl":
        """Returns a further shell of this user, which has its own kubeconfig and shares kubectl's cache."""
        authorities = (self.folder / "ca.crt").read_bytes()
        made = Kubectl(folder, self.url.removeprefix("https://"), authorities, self.token)
        made.environment["KUBECACHEDIR"] = str(self.folder / ".kube/cache")
        # A short command spends much of its time on collecting garbage and on idle threads.
        made.environment |= {"GOGC": "800", "GOMAXPROCS": "1"}
        return made

    async def run(self, line: str, stdin: str = "", program: str = "kubectl", **variables: str) -> Said:
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            program,
            *shlex.split(line),
            stdin=pipe,
            stdout=pipe,
            stderr=pipe,
            cwd=self.folder,
            env=self.environment | variables,
        )
        out, err = await process.communicate(stdin.encode())
        return Said(process.returncode, out.decode(), err.decode())

    async def good(self, line: str, stdin: str = "", program: str = "kubectl", **variables: str) -> str:
        """Returns the output of a command that must succeed."""
        said = await self.run(line, stdin, program, **variables)
        assert said.code == 0, (line, said.err)
        return said.out
