"""The ways of a trial's clients to each master, which work only within `cluster.network()`."""

import os
from pathlib import Path
from typing import Final

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import Channel
from orchestra.aio.rpc.limits import Keepalive
from orchestra.client.credentials import find_credentials
from orchestra.testing import AsyncCluster
from scripts.chaos_scenarios.waiting import retry_command

API_PORT: Final = 7070
PEER_PORT: Final = 7071
ETCD_PORT: Final = 7072


def address_of(cluster: AsyncCluster, master: str, port: int) -> str:
    """The HOST:PORT of one of a master's servers."""
    return f"{cluster.machine(master).address}:{port}"


async def create_user(cluster: AsyncCluster, folder: Path) -> None:
    """Puts a new client certificate, which the etcd API needs, into this process's environment."""
    await retry_command(
        cluster, "user", "create", "chaos", "--groups=system:masters", f"--certificate-dir={folder}"
    )
    os.environ["ORCHESTRA_CA_FILE"] = str(folder / "ca.crt")
    os.environ["ORCHESTRA_CERT_FILE"] = str(folder / "client.crt")
    os.environ["ORCHESTRA_KEY_FILE"] = str(folder / "client.key")


def dial(address: str, keepalive: Keepalive | None = None) -> Channel:
    """A channel with the client certificate of the running trial."""
    return open_channel(address, keepalive=keepalive, tls=find_credentials(address).tls(address))
