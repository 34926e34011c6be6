"""Masters that are lost with their pieces of images."""

import asyncio
import json
from functools import partial

from orchestra.client.credentials import find_credentials
from orchestra.images.distribution.client import RegistryClient
from orchestra.images.distribution.endpoints import master_endpoint
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.manifests import Descriptor
from orchestra.images.oci.media_types import OCI_CONFIG, OCI_MANIFEST
from scripts.chaos_scenarios.dialling import API_PORT, address_of
from scripts.chaos_scenarios.members import POLL_SECONDS, has_vote
from scripts.chaos_scenarios.trial import Scenario, Trial
from scripts.chaos_scenarios.waiting import READY_SECONDS, retry, retry_command

_PUSHERS = 3
# By tag: the manifest's digest, and the blob.
Images = dict[str, tuple[str, Descriptor]]


def _registry(trial: Trial, name: str) -> RegistryClient:
    address = address_of(trial.cluster, name, API_PORT)
    return RegistryClient([master_endpoint(address, find_credentials(address).tls(address))])


async def _push_until_killed(trial: Trial, victim: str, images: Images, enough: int) -> None:
    """Kills the master right after an acknowledgement, while the other pushes are under way."""
    async with _registry(trial, victim) as registry:
        while len(images) < enough:
            data = trial.rng.randbytes(trial.rng.randrange(16, 3 << 20))
            blob = Descriptor(OCI_CONFIG, digest_of(data), len(data))
            tag = data[:8].hex()
            manifest = json.dumps({"schemaVersion": 2, "config": blob.document(), "layers": []}).encode()
            try:
                await registry.put_blob("chaos", blob.digest, data)
                images[tag] = await registry.put_manifest("chaos", tag, manifest, OCI_MANIFEST), blob
            except RegistryError as error:
                trial.note(f"a push failed: {error}")
                await asyncio.sleep(POLL_SECONDS)
                continue
            if len(images) == enough:
                await trial.cluster.kill(victim)


async def _pull_all(trial: Trial, name: str, images: Images) -> None:
    async with _registry(trial, name) as registry:
        for tag, (digest, blob) in images.items():
            try:
                if (await registry.manifest("chaos", tag)).digest != digest:
                    trial.findings.violations.append(f"{name} has another image as chaos:{tag}")
                await registry.read_blob("chaos", blob)
            except RegistryError as error:
                trial.findings.violations.append(f"{name} does not serve chaos:{tag}: {error}")


async def lose_master(trial: Trial) -> None:
    """Every acknowledged image stays, and the new master fetches all of them unasked."""
    cluster = trial.cluster
    images: Images = {}
    for number in trial.rounds():
        victim = await (cluster.leader() if number % 2 else trial.follower())
        enough = len(images) + trial.rng.randint(1, 5)
        async with asyncio.timeout(READY_SECONDS):
            await asyncio.gather(
                *(_push_until_killed(trial, victim, images, enough) for _ in range(_PUSHERS))
            )
        trial.fault(f"{victim} dies while it takes pushes, and its disk is lost")
        await trial.wait_for_write()
        for name in trial.others(victim):
            await _pull_all(trial, name, images)
        await retry_command(cluster, "member", "remove", victim)
        await retry(partial(cluster.add_master, victim))
        await has_vote(trial, victim)
        folder = cluster.machine(victim).data_dir / "registry/pieces"
        missing = [folder / each for digest, blob in images.values() for each in (digest, blob.digest)]
        async with asyncio.timeout(READY_SECONDS):
            while missing:
                await asyncio.sleep(POLL_SECONDS)
                missing = [path for path in missing if not path.exists()]
    trial.findings.seen.append(f"{len(images)} images")


SCENARIOS = (Scenario("registry-master-lost", "a master is lost with its pieces during pushes", lose_master),)
