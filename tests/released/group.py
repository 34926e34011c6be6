"""The masters and the agent of released data: where they are, and how each is started."""

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from tests.integration.sign_in.identity_provider import IdentityProvider, identity_provider
from tests.released.site import ROOT, Site
from tests.released.stored import objects
from tests.serving_certificates import Made

MASTERS = {"m1": "127.84.0.1", "m2": "127.84.0.2", "m3": "127.84.0.3"}
SERVER = ",".join(f"{address}:7170" for address in MASTERS.values())
# Since 0.6.0 the recorded node is on a LAN, because a node on loopback runs no mesh.
NODE_ON_LAN = "192.168.84.11"
_PEERS = ",".join(f"{name}={address}:7171" for name, address in MASTERS.items())


async def start_master(site: Site, name: str, code: Path = ROOT, flags: Sequence[str] = ()) -> None:
    address = MASTERS[name]
    await site.start(
        name, "master", "--name", name, "--listen", f"{address}:7170", "--etcd-listen", f"{address}:2379",
        "--data-dir", name, "--initial-cluster", _PEERS, *flags, code=code,
    )  # fmt: skip


async def until_masters_listen(site: Site, *names: str) -> None:
    """Waits until these masters accept connections on their API ports."""
    for name in names:
        await site.until_listening(MASTERS[name], 7170)


async def start_agent(site: Site, name: str, address: str, first_port: int, code: Path = ROOT) -> None:
    await site.start(
        name, "agent", "--name", name, "--master", SERVER, "--data-dir", name, "--address", address,
        "--port-range", f"{first_port}-{first_port + 99}", code=code,
    )  # fmt: skip


async def reset_agent(site: Site, name: str) -> None:
    """Ends the agent with its pods."""
    await site.stop(name)
    await site.printed("agent", "--name", name, "--data-dir", name, "--reset")


async def connect_lan(site: Site, laptop: Site) -> None:
    """Puts the cluster's site and a laptop on one LAN."""
    await site.connect(f"{NODE_ON_LAN}/24", laptop, "192.168.84.20/24")


def provider_of(site: Site, release: Path) -> AbstractAsyncContextManager[IdentityProvider]:
    """Runs the OpenID Connect provider that a release's sign-in settings name."""
    pem = (release / "provider-authority.pem").read_bytes()
    authority = Made(x509.load_pem_x509_certificate(pem), load_pem_private_key(pem, None))
    return identity_provider(site.directory, port=8443, authority=authority, prefix=site.within)


async def pods(site: Site) -> dict[str, list[tuple[str, int]]]:
    """Each pod's containers, with how often they were started."""
    found = objects(await site.printed("get", "pods", "-n", "shop", "-o", "yaml", "-s", SERVER))
    return {
        name: [(each["containerID"], each["restartCount"]) for each in pod["status"]["containerStatuses"]]
        for (_, _, name), pod in found.items()
    }
