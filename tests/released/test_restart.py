"""Masters and an agent of today start on the data directories of a released version."""

import random
import shutil
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import yaml

from orchestra.images.oci.digests import digest_of
from tests.integration.access import load
from tests.needs import needs, needs_root
from tests.released import features
from tests.released.conftest import unpack
from tests.released.group import (
    MASTERS,
    NODE_ON_LAN,
    RECORDED_IN,
    SERVER,
    connect_lan,
    pods,
    reset_agent,
    start_agent,
    start_master,
    until_masters_listen,
)
from tests.released.site import Site
from tests.released.stored import KEYS, Objects, kinds, lost, objects, released_objects
from tests.released.versions import VERSIONS, is_at_least
from tests.variants import exhaustive_except
from tests.waiting import until

# What changes when masters and their node come back: it says so, and its containers are started once more.
# Services get their cluster IPs.
MOVES = {
    "Service",
    "Node",
    "Pod",
    "Deployment",
    "ReplicaSet",
    "ReplicationController",
    "StatefulSet",
    "DaemonSet",
    "PodDisruptionBudget",
    "Ingress",
    "Gateway",
}
# The cluster has issued this certificate for 90 days, and renews it if the test runs later than that.
RENEWED = ("Secret", "shop", "issued-tls")
# The agent deletes this mirror pod and creates it again, because its data directory has another path now.
PROXY_POD = ("Pod", "kube-system", "orchestra-proxy-n1")
# An upgrade from 0.3.0 or 0.4.0 adds objects with these names, and all objects in these namespaces.
ADDED = {
    "kube-public",
    "kube-node-lease",
    "extension-apiserver-authentication",
    "system-cluster-critical",
    "system-node-critical",
}


@pytest.fixture
def backup_folder(release: Path) -> Iterator[None]:
    """Puts the release's backups where its stored setting names them, in this file's mount namespace."""
    subprocess.run(["mount", "-t", "tmpfs", "none", RECORDED_IN.parent], check=True)
    if (release / "restic.tar.gz").exists():
        unpack(release / "restic.tar.gz", RECORDED_IN)
    yield
    subprocess.run(["umount", "--lazy", RECORDED_IN.parent], check=True)


async def statuses(site: Site) -> list[list[str]]:
    """The name and the status of each master."""
    members = await site.until_done("member", "list", "--no-headers", "-s", SERVER)
    return [line.split()[1:3] for line in members.splitlines()]


def check_objects(before: Objects, now: Objects) -> None:
    """Checks that the cluster has every object of the release, unchanged, and only the expected new ones."""
    before = {key: each for key, each in before.items() if key != PROXY_POD}
    now = {key: each for key, each in now.items() if key != PROXY_POD}
    assert ("Namespace", "", "kube-public") in now
    assert {key for key in now if key in before or not ADDED.intersection(key)} == {
        *before,
        ("Service", "default", "kubernetes"),
        ("Service", "kube-system", "kube-dns"),
    }
    assert all(each["spec"]["clusterIPs"] for key, each in now.items() if key[0] == "Service")
    for key, each in before.items():
        assert now[key]["metadata"]["uid"] == each["metadata"]["uid"], key
        if key[0] in MOVES:
            assert not list(lost(each.get("spec", {}), now[key].get("spec", {}))), key
        elif key[0] == "PersistentVolumeClaim":
            # A bound claim gains the condition Unused, and with it a new resourceVersion.
            metadata = {name: value for name, value in each["metadata"].items() if name != "resourceVersion"}
            assert not list(lost({**each, "metadata": metadata}, now[key])), key
        elif key != RENEWED:
            assert not list(lost(each, now[key])), key


@needs_root
@needs("curl", "haproxy", "kubectl", "ip", "nft", "wg", "wireguard-go", "restic", "node", "oidc-provider")
@pytest.mark.usefixtures("backup_folder")
@pytest.mark.parametrize("release", exhaustive_except(VERSIONS[-1:], VERSIONS), indirect=True)
async def test_the_cluster_goes_on(release: Path, masters: dict[str, Path], tmp_path: Path) -> None:
    has_rest_api = is_at_least(release.name, "0.5.0")
    has_mesh = is_at_least(release.name, "0.6.0")
    address = NODE_ON_LAN if has_mesh else "127.84.0.11"
    before = released_objects(release)
    unpack(release / "agent.tar.gz", tmp_path)
    # A node's containers are told from others by this number, and this test may run twice at a time.
    (tmp_path / "n1" / "spawner.tag").write_text(str(random.SystemRandom().randrange(1, 1 << 40)))
    async with Site(tmp_path) as site, Site(tmp_path) as laptop:
        if has_mesh:
            await connect_lan(site, laptop)
            mesh_keys = features.mesh_keys(site)
        for name in masters:
            await start_master(site, name)
        await until_masters_listen(site, *MASTERS)
        # A new leader has not heard from all of them yet.
        started = [[name, "started"] for name in MASTERS]
        await until(lambda: statuses(site), lambda found: found == started)
        await start_agent(site, "n1", address, 21000)
        try:
            await site.until_done("wait", "node/n1", "--for=condition=Ready", "--timeout=30s", "-s", SERVER)
            apps = "pods", "-n", "shop", "-l", "app", "--timeout=60s", "-s", SERVER
            await site.printed("wait", "--for=jsonpath={.status.containerStatuses[0].restartCount}=1", *apps)
            await site.printed("wait", "--for=condition=Ready", *apps)
            now = objects(await site.printed("get", kinds(before), "-A", "-o", "yaml", "-s", SERVER))
            check_objects(before, now)
            await site.printed("rollout", "undo", "-n", "shop", "deploy/front", "-s", SERVER)
            await site.printed("rollout", "status", "-n", "shop", "deploy/front", "-s", SERVER)
            words = "exec", "-n", "shop", "deploy/front", "-s", SERVER, "--", "cat", "/etc/shop/greeting"
            assert await site.printed(*words) == "Grüße, 世界"
            if (release / KEYS).exists():
                await use_user_and_volume(site, release)
            else:
                await close_under_load(site)
            if has_rest_api:
                await use_custom_resource(site)
                await use_ingresses(site, release, address)
                await use_kubeconfigs(site, release)
            if has_mesh:
                await features.use_mesh(site, mesh_keys)
                await features.use_vpn(laptop, release)
                await features.use_gateway(site)
                await features.use_compose_project(site, release)
                await features.use_restic_backup(site, release)
                await features.use_volume_snapshot(site, release)
                await features.use_sign_in(site, release)
            if is_at_least(release.name, "0.7.0"):
                await features.use_exposure_settings(site, laptop, release)
                await features.use_notifications(site)
                await features.use_enabled_backups(site)
        finally:
            await reset_agent(site, "n1")


async def use_user_and_volume(site: Site, release: Path) -> None:
    """The release's user logs in with its context, and finds the file that a pod of an image wrote to its volume."""
    ada = "--context", "ada"
    without_contexts = site.config
    site.config = release / "user.yaml"
    assert "ada" in await site.printed("auth", "whoami", *ada)
    # The release's default roles have been brought up to date.
    rights = await site.printed("auth", "can-i", "--list", *ada)
    assert "/openapi/*" in rights
    assert "selfsubjectreviews" in rights
    read = "exec", "-n", "shop", "db-0", *ada, "--", "cat", "/data/first"
    assert await site.printed(*read) == (release / "volume.txt").read_text()
    site.config = without_contexts


async def use_custom_resource(site: Site) -> None:
    """The release's definition still gives its kind a short name, a column, a default and a CEL rule."""
    widget = "wg/first", "-n", "shop", "-s", SERVER
    assert (await site.printed("get", *widget)).split() == ["NAME", "SIZE", "first", "3"]
    _, _, error = await site.run("patch", *widget, "--type=merge", "-p", '{"spec": {"size": 2}}')
    assert "a widget cannot shrink" in error
    grow = "--type=merge", "-p", '{"spec": {"size": 4, "color": null}}'
    shown = "-o", "jsonpath={.spec.size} {.spec.color} {.status.phase}"
    assert await site.printed("patch", *widget, *grow, *shown) == "4 grün Built"


async def use_ingresses(site: Site, release: Path, address: str) -> None:
    """Both Ingresses serve HTTPS to a client that trusts only the certificates that it trusted at the release.

    The first host has a user's certificate, which is valid for thousands of years. The second has one of the
    cluster's own authority, which the cluster must renew with the same root once it has expired.
    """
    for host in ("shop.example.org", "shop.home.arpa"):
        options = "--cacert", release / "ingress-roots.pem", "--resolve", f"{host}:443:{address}"
        assert "Directory listing" in await site.until_answered(f"https://{host}/", *options)


async def use_kubeconfigs(site: Site, release: Path) -> None:
    """kubectl works with both forms of the release's kubeconfig. Their token and authority never expire."""
    # The default form names the Python and the profile of its credential plugin by their paths.
    with_plugin = yaml.safe_load((release / "kubeconfig.yaml").read_text())
    plugin = with_plugin["users"][0]["user"]["exec"]
    if is_at_least(release.name, "0.6.0"):
        # The command is `sh -c SCRIPT PYTHON ...`.
        plugin["args"][2] = sys.executable
    else:
        plugin["command"] = sys.executable
    plugin["args"][-1] = str(shutil.copy(release / "kubeconfig-profile.json", site.directory))
    (site.directory / "kubeconfig.yaml").write_text(yaml.safe_dump(with_plugin))
    for kubeconfig in (release / "kubeconfig-direct.yaml", site.directory / "kubeconfig.yaml"):
        kubectl = "kubectl", "--kubeconfig", kubeconfig, "--cache-dir", "kubectl-cache"
        get_pod = partial(site.program, *kubectl, "get", "pod/db-0", "-n", "shop", "-o", "name")
        assert await get_pod() == (0, "pod/db-0\n"), kubeconfig


async def close_under_load(site: Site) -> None:
    """`cluster secure` fails no request and restarts no container."""
    assert all("this cluster is open" in site.log(name).read_text() for name in MASTERS)
    secrets = "get", "secrets", "-n", "shop", "-o", "jsonpath={.items[*].data}", "-s", SERVER
    before = await pods(site), await site.printed(*secrets)
    using = await site.python(Path(load.__file__).read_text(), SERVER, "http://127.84.0.11:31080/")
    assert await using.stdout.readline() == b"begun\n"
    assert "Nodes: n1\n" in await site.printed("cluster", "secure", "-s", SERVER)
    assert "system:local:" in await site.printed("auth", "whoami", "-s", SERVER)
    after = await pods(site), await site.printed(*secrets)
    rounds, *failures = (await using.communicate(b"\n"))[0].splitlines()
    assert (int(rounds) > 1, failures) == (True, [])
    # Pods of the rollout before may have been ending.
    assert len(after[0]) >= 4
    assert after == ({name: before[0][name] for name in after[0]}, before[1])


@pytest.mark.parametrize("release", exhaustive_except([VERSIONS[0], VERSIONS[-1]], VERSIONS), indirect=True)
async def test_a_backup_begins_a_new_cluster(release: Path, tmp_path: Path) -> None:
    await restore_and_check(release, tmp_path, str(release / "backup.snapshot"))


@needs("restic")
@pytest.mark.parametrize("release", VERSIONS[VERSIONS.index("0.6.0") :], indirect=True)
async def test_a_restic_backup_and_its_password_begin_a_new_cluster(release: Path, tmp_path: Path) -> None:
    unpack(release / "restic.tar.gz", tmp_path)
    await restore_and_check(release, tmp_path, "backups", "--password-file=backup-password")


async def restore_and_check(release: Path, folder: Path, *backup: str) -> None:
    """Restores a backup, and checks the images, the rollout history, a custom resource and an encrypted Secret."""
    async with Site(folder) as site:
        await site.printed("snapshot", "restore", *backup, "--data-dir", "restored")
        # The recorded scheduled backup of 0.6.0 is without --backup-images.
        if is_at_least(release.name, "0.7.0" if "backups" in backup else "0.5.0"):
            # The pushed image has a manifest, a configuration and a layer.
            pieces = {path.name: path.read_bytes() for path in folder.glob("restored/registry/pieces/*")}
            assert [digest_of(each) for each in pieces.values()] == list(pieces)
            assert len(pieces) == 3
        await site.start("m1", "master", "--data-dir", "restored", "--listen", "127.84.0.1:7170")
        await until_masters_listen(site, "m1")
        history = ("rollout", "history", "-n", "shop", "deploy/front", "-s", "127.84.0.1:7170")
        assert await site.until_done(*history) == (release / "history.txt").read_text()
        before = released_objects(release)
        wanted = [key for key in before if key[0] == "Widget" or key == ("Secret", "shop", "door")]
        listed = kinds({key: before[key] for key in wanted})
        now = objects(await site.printed("get", listed, "-n", "shop", "-o", "yaml", "-s", "127.84.0.1:7170"))
        assert [now[key] for key in wanted] == [before[key] for key in wanted]
