"""Uses what clusters store since 0.6.0, in the cluster that `test_restart.py` has started on a release's data."""

import base64
import json
import os
import shutil
from pathlib import Path

from tests.released.conftest import unpack
from tests.released.group import NODE_ON_LAN, RECORDED_IN, SERVER, provider_of, webhook
from tests.released.site import Site
from tests.released.stored import objects, released_objects
from tests.waiting import until

_CLAIM_FROM_SNAPSHOT = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: monday, namespace: shop, annotations: {volume.kubernetes.io/selected-node: n1}}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Mi}}
  dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: monday}
"""


def mesh_keys(site: Site) -> list[str]:
    """Returns the current and the next public key in the node's data directory, as `wg` prints keys."""
    stored = json.loads((site.directory / "n1/mesh/keys.json").read_text())
    return [base64.b64encode(bytes.fromhex(stored[name][1])).decode() for name in ("current", "next")]


async def use_mesh(site: Site, recorded_keys: list[str]) -> None:
    """The mesh is still on, with one of the recorded keys: after 30 days, the node switches to its next key."""

    async def device_keys() -> list[str]:
        devices = json.loads(await site.output_of("ip", "-json", "link"))
        names = [each["ifname"] for each in devices if each["ifname"].startswith("orchw")]
        return [(await site.output_of("wg", "show", name, "public-key")).strip() for name in names]

    await until(device_keys, lambda keys: len(keys) == 1 and keys[0] in recorded_keys)
    assert "Encryption: all" in await site.printed("mesh", "status", "-s", SERVER)


async def use_vpn(laptop: Site, release: Path) -> None:
    """The release's client configuration reaches a Service that its owner may use, and no other."""
    # The file's name becomes that of wireguard-go's socket, which all networks of the machine share.
    config = laptop.directory / f"vpn{os.urandom(4).hex()}.conf"
    config.touch(0o600)
    shutil.copyfile(release / "vpn.conf", config)
    recorded = released_objects(release)
    allowed = recorded["Service", "shop", "front"]["spec"]["clusterIP"]
    forbidden = recorded["Service", "default", "kubernetes"]["spec"]["clusterIP"]
    # wireguard-go stays in the background, and would keep a pipe open.
    await laptop.output_of("sh", "-c", 'wg-quick up "$0" >"$0.log" 2>&1 || ! cat "$0.log"', config)
    try:
        assert "Directory listing" in await laptop.until_answered(f"http://{allowed}/")
        _, said = await laptop.program("curl", "--verbose", "--noproxy", "*", f"https://{forbidden}/")
        assert "Connection refused" in said
    finally:
        await laptop.output_of("wg-quick", "down", config)


async def use_compose_project(site: Site, release: Path) -> None:
    """The project's containers find their data, and `up` with the same file only stores that file."""
    shutil.copytree(release / "notes", site.directory / "notes")
    compose = "-s", SERVER, "compose", "-f", "notes/compose.yaml"
    assert await site.until_answered(f"http://{NODE_ON_LAN}:8088/page") == "a page\n"
    look = "exec", "-T", "store", "sh", "-c", "cat /pages/page /uploads/file; echo $STORE_PASSWORD"
    assert await site.until_done(*compose, *look) == "a page\nan upload\nopen sesame\n"
    assert await site.printed(*compose, "ls", "--quiet") == "notes\n"

    async def versions() -> dict[tuple[str, str, str], object]:
        kinds = "deploy,sts,pods,services,pvc,secrets,configmaps"
        found = objects(await site.printed("get", kinds, "-n", "notes", "-o", "yaml", "-s", SERVER))
        return {
            key: (each["metadata"]["uid"], each.get("spec"), each.get("data")) for key, each in found.items()
        }

    before = await versions()
    await site.printed(*compose, "up", "--wait")
    changed = [name for (*_, name), each in (await versions()).items() if each not in before.values()]
    assert changed == ["notes-compose-files"], changed


async def _file_in_claim(site: Site, namespace: str, claim: str, name: str) -> str:
    """Waits until a claim has its volume, and returns the text of a file there."""
    get = "get", "pvc", claim, "-n", namespace, "-o", "jsonpath={.spec.volumeName}", "-s", SERVER
    volume = await until(lambda: site.printed(*get))
    path = site.directory / "n1/volumes" / volume / "data" / name
    return str(await until(path.read_text, retry_on=FileNotFoundError))


async def use_restic_backup(site: Site, release: Path) -> None:
    """The destination and its password restore a volume's data into a new claim."""
    unpack(release / "restic.tar.gz", site.directory)
    await site.printed(
        "snapshot", "restore-volumes", "backups", "data-db-0", "-n", "shop", "--to-namespace", "restored",
        "--password-file", "backup-password", "-s", SERVER,
    )  # fmt: skip
    assert (
        await _file_in_claim(site, "restored", "data-db-0", "first") == (release / "volume.txt").read_text()
    )


async def use_volume_snapshot(site: Site, release: Path) -> None:
    """The release's VolumeSnapshot fills a new claim."""
    (site.directory / "claim.yaml").write_text(_CLAIM_FROM_SNAPSHOT)
    await site.printed("apply", "-f", "claim.yaml", "-s", SERVER)
    assert await _file_in_claim(site, "shop", "monday", "first") == (release / "volume.txt").read_text()


async def use_gateway(site: Site) -> None:
    """The release's Gateway serves its HTTPRoute."""
    options = "--resolve", f"gateway.example.org:80:{NODE_ON_LAN}"
    assert "Directory listing" in await site.until_answered("http://gateway.example.org/", *options)


async def use_sign_in(site: Site, release: Path) -> None:
    """The provider accepts the stored client secret from every master, and the masters accept its tokens."""
    async with provider_of(site, release) as provider:
        status = await site.until_done("sign-in", "status", "-s", SERVER)
        assert "orchestra, with a secret" in status
        assert "No problem found (checked from m1, m2, m3)" in status
        (site.directory / "authority.pem").write_text(
            await site.printed("cluster", "authority", "-s", SERVER)
        )
        bob = "--token", provider.token("bob"), "--certificate-authority", "authority.pem", "-s", SERVER
        user = await site.printed("auth", "whoami", *bob)
        assert "bob@example.com" in user
        assert "team:developers" in user


async def use_exposure_settings(site: Site, laptop: Site, release: Path) -> None:
    """The private node port answers the trusted network and no stranger, and the routed LAN reaches a cluster IP."""
    trusted, stranger = "203.0.113.9", "198.51.100.9"
    for address in (trusted, stranger):
        await laptop.output_of("ip", "address", "add", address, "dev", "lan")
        await site.output_of("ip", "route", "add", address, "dev", "lan")
    port = f"http://{NODE_ON_LAN}:31080/"
    await laptop.until_answered(port, "--interface", trusted)
    await laptop.until_answered(f"http://{NODE_ON_LAN}:8088/page", "--interface", stranger)
    code, _ = await laptop.program("curl", "--max-time", "1", "--noproxy", "*", "--interface", stranger, port)
    assert code != 0
    cluster_ip = released_objects(release)["Service", "shop", "front"]["spec"]["clusterIP"]
    await laptop.output_of("ip", "route", "add", cluster_ip, "via", NODE_ON_LAN)
    await laptop.until_answered(f"http://{cluster_ip}/")


async def use_notifications(site: Site) -> None:
    """The release's destination and heartbeat get their requests, and its mute holds."""
    async with webhook(site) as paths:
        await site.until_done("notify", "test", "-s", SERVER)
        missing = {b"/alerts\n", b"/alive\n"}
        while missing:
            missing.discard(await paths.readline())
    assert "job" in await site.printed("notify", "list", "-s", SERVER)


async def use_enabled_backups(site: Site) -> None:
    """The stored setting and password add a backup to the release's."""
    before = set(RECORDED_IN.glob("backups/*.snapshot"))
    assert before
    await site.until_done("backup", "now", "-s", SERVER)
    assert before < set(RECORDED_IN.glob("backups/*.snapshot"))
