"""Writes the files with which programs reach a test cluster, and runs the command line on it."""

import asyncio
import base64
import json
import os
import shlex
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from orchestra.base.addresses import CLUSTER_TLS_NAME
from orchestra.base.system import private_paths
from orchestra.client import Credentials
from orchestra.client.context_writing import save_config
from orchestra.client.contexts import Config, Context
from orchestra.testing.errors import ClusterError, CommandError

_CONTEXT: Final = "test"
# These would lead a command, a master or an agent to the user's own cluster.
_OTHER_CLUSTER: Final = frozenset(
    f"ORCHESTRA_{name}"
    for name in ("SERVER", "NAMESPACE", "CONTEXT", "JOIN", "TOKEN", "CA_FILE", "CERT_FILE", "KEY_FILE")
)


def without_other_cluster(environment: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in environment.items() if name not in _OTHER_CLUSTER}


def write_files(folder: Path, server: str, rest_address: str, credentials: Credentials) -> dict[str, str]:
    """Writes Orchestra's configuration and a kubeconfig. Returns the environment variables that name them."""
    config = folder / "config.yaml"
    context = Context(server, authorities=credentials.authorities, token=credentials.token)
    save_config(Config(str(config), _CONTEXT, {_CONTEXT: context}))
    cluster = {
        "server": f"https://{rest_address}",
        "certificate-authority-data": base64.b64encode(credentials.authorities).decode(),
        "tls-server-name": CLUSTER_TLS_NAME,
    }
    content = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": _CONTEXT,
        "clusters": [{"name": _CONTEXT, "cluster": cluster}],
        "users": [{"name": _CONTEXT, "user": {"token": credentials.token}}],
        "contexts": [{"name": _CONTEXT, "context": {"cluster": _CONTEXT, "user": _CONTEXT}}],
    }
    kubeconfig = folder / "kubeconfig"
    write_secret(kubeconfig, json.dumps(content, indent=2))
    return {"ORCHESTRA_CONFIG": str(config), "KUBECONFIG": str(kubeconfig)}


def write_secret(path: Path, text: str) -> None:
    path.touch(mode=0o600)
    private_paths.record(path)
    path.write_text(text)


async def run_command(
    arguments: Sequence[str], variables: Mapping[str, str], stdin: bytes, seconds: float
) -> str:
    """Runs `orchestra`, and returns its standard output. Raises: CommandError, ClusterError."""
    command = shlex.join(["orchestra", *arguments])
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-P", "-X", "utf8", "-m", "orchestra.cli.main", *arguments,
        stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
        env={**without_other_cluster(os.environ), **variables},
    )  # fmt: skip
    try:
        async with asyncio.timeout(seconds):
            stdout, stderr = (each.decode(errors="replace") for each in await process.communicate(stdin))
    except TimeoutError:
        raise ClusterError(f"`{command}` has not ended after {seconds:g} s") from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.communicate()
    if process.returncode:
        raise CommandError(command, process.returncode, stdout, stderr)
    return stdout
