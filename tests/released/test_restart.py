"""Masters and an agent of today start on the data directories of a released version."""

import asyncio
import random
from pathlib import Path

from tests.integration.access import load
from tests.needs import needs_root
from tests.released.conftest import unpack
from tests.released.group import MASTERS, SERVER, pods, reset_agent, start_agent, start_master
from tests.released.site import Site
from tests.released.stored import KEYS, kinds, lost, objects, released_objects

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
}


async def statuses(site: Site) -> list[list[str]]:
    """The name and the status of each master."""
    members = await site.until_done("member", "list", "--no-headers", "-s", SERVER)
    return [line.split()[1:3] for line in members.splitlines()]


@needs_root
async def test_the_cluster_goes_on(release: Path, masters: dict[str, Path], tmp_path: Path) -> None:
    before = released_objects(release)
    unpack(release / "agent.tar.gz", tmp_path)
    # A node's containers are told from others by this number, and this test may run twice at a time.
    (tmp_path / "n1" / "spawner.tag").write_text(str(random.SystemRandom().randrange(1, 1 << 40)))
    async with Site(tmp_path) as site:
        for name in masters:
            await start_master(site, name)
        async with asyncio.timeout(60):
            # A new leader has not heard from all of them yet.
            while await statuses(site) != [[name, "started"] for name in MASTERS]:
                pass
        await start_agent(site, "n1", "127.84.0.11", 21000)
        try:
            await site.until_done("wait", "node/n1", "--for=condition=Ready", "--timeout=30s", "-s", SERVER)
            apps = "pods", "-n", "shop", "-l", "app", "--timeout=60s", "-s", SERVER
            await site.printed("wait", "--for=jsonpath={.status.containerStatuses[0].restartCount}=1", *apps)
            await site.printed("wait", "--for=condition=Ready", *apps)
            now = objects(await site.printed("get", kinds(before), "-A", "-o", "yaml", "-s", SERVER))
            # These come with the upgrade, and so does what controllers put into each namespace.
            new = {"kube-public", "kube-node-lease", "extension-apiserver-authentication"}
            new |= {"system-cluster-critical", "system-node-critical"}
            assert ("Namespace", "", "kube-public") in now
            assert {key for key in now if not new.intersection(key)} == {
                *before,
                ("Service", "default", "kubernetes"),
                ("Service", "kube-system", "kube-dns"),
            }
            assert all(each["spec"]["clusterIPs"] for key, each in now.items() if key[0] == "Service")
            for key, each in before.items():
                parts = ("spec",) if key[0] in MOVES else each
                assert not [
                    found for part in parts if part in each for found in lost(each[part], now[key][part])
                ]
                assert now[key]["metadata"]["uid"] == each["metadata"]["uid"]
            await site.printed("rollout", "undo", "-n", "shop", "deploy/front", "-s", SERVER)
            await site.printed("rollout", "status", "-n", "shop", "deploy/front", "-s", SERVER)
            words = "exec", "-n", "shop", "deploy/front", "-s", SERVER, "--", "cat", "/etc/shop/greeting"
            assert await site.printed(*words) == "Grüße, 世界"
            if (release / KEYS).exists():
                await use_user_and_volume(site, release)
            else:
                await close_under_load(site)
        finally:
            await reset_agent(site, "n1")


async def use_user_and_volume(site: Site, release: Path) -> None:
    """The release's user logs in with its context, and finds the file that a pod of an image wrote to its volume."""
    ada = "--context", "ada"
    site.config = release / "user.yaml"
    assert "ada" in await site.printed("auth", "whoami", *ada)
    # The release's default roles have been brought up to date.
    rights = await site.printed("auth", "can-i", "--list", *ada)
    assert "/openapi/*" in rights
    assert "selfsubjectreviews" in rights
    read = "exec", "-n", "shop", "db-0", *ada, "--", "cat", "/data/first"
    assert await site.printed(*read) == (release / "volume.txt").read_text()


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


async def test_a_backup_begins_a_new_cluster(release: Path, tmp_path: Path) -> None:
    async with Site(tmp_path) as site:
        backup = str(release / "backup.snapshot")
        await site.printed("snapshot", "restore", backup, "--data-dir", "restored")
        await site.start("m1", "master", "--data-dir", "restored", "--listen", "127.84.0.1:7170")
        history = ("rollout", "history", "-n", "shop", "deploy/front", "-s", "127.84.0.1:7170")
        assert await site.until_done(*history) == (release / "history.txt").read_text()
        secret = objects(
            await site.printed("get", "secrets", "-n", "shop", "-o", "yaml", "-s", "127.84.0.1:7170")
        )
        assert secret["Secret", "shop", "door"] == released_objects(release)["Secret", "shop", "door"]
