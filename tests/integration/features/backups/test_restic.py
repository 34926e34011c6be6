"""Backups of volumes with restic: what they transfer, what plain restic reads, and what comes back."""

import json
import os
import random
import shutil
import stat
from contextlib import asynccontextmanager

import pytest

from orchestra.base.errors import Unavailable
from orchestra.objects.kinds import EVENT, PERSISTENT_VOLUME
from tests.integration.access.secure_master import files_with, typed
from tests.integration.clusters import PATIENT, until_objects
from tests.integration.features.backups.restic_clusters import (
    DAYS,
    PASSWORD,
    SERIES,
    Backups,
    site_of,
)
from tests.integration.features.backups.test_scheduled import RARELY
from tests.integration.features.volume_copies.test_volume_copies import Database, is_of_one_moment
from tests.needs import needs, needs_root
from tests.waiting import until

pytestmark = [needs("restic"), needs_root]

MIB = 1 << 20
exhaustive = pytest.mark.exhaustive


def fill(data):
    """Gives a volume files with all sorts of metadata."""
    (data / "private").mkdir(mode=0o710)
    (data / "private/rows").write_text("a row in clear")
    os.chown(data / "private/rows", 1234, 5678)
    (data / "private/rows").chmod(0o2750)
    os.setxattr(data / "private/rows", "user.colour", b"green")
    (data / "private/hard").hardlink_to(data / "private/rows")
    (data / "private/soft").symlink_to("/etc/passwd")
    os.mkfifo(data / "private/pipe")
    os.chown(data, 999, 999)


def described(data):
    """Returns everything about the files of `fill`, and the owner and the mode of the volume's own folder."""
    found = {".": (data.stat().st_uid, data.stat().st_mode)}
    for path in (data / "private").iterdir():
        status = path.lstat()
        found[path.name] = [status.st_uid, status.st_gid, status.st_mode, status.st_nlink]
        if stat.S_ISREG(status.st_mode):
            found[path.name] += [path.read_bytes(), status.st_mtime_ns, os.getxattr(path, "user.colour")]
        elif stat.S_ISLNK(status.st_mode):
            found[path.name].append(os.readlink(path))
    return found


@asynccontextmanager
async def restored_cluster(backups, data_dir):
    """Starts a new cluster from the destination and the password alone, and yields its volume's folder."""
    restore = f"snapshot restore --data-dir {data_dir}/m1"
    assert "set --password-file" in (await typed(f"{restore} {backups.where.words}"))[2]
    code, out, err = await typed(f"{restore} {backups.words}")
    assert (code, "1 of 1 volumes" in out) == (0, True), err
    async with site_of(data_dir=data_dir) as site:
        # The restored Node is Ready from the start. So wait until its agent has connected.
        (volume,) = (await site.client.list(PERSISTENT_VOLUME)).items
        await until(
            lambda: site.client.has_volume(volume.metadata.name), lambda has: not has, retry_on=Unavailable
        )
        # The first command has printed the second.
        said = await site.type(out.splitlines()[-1].strip().removeprefix("orchestra "))
        assert "claim default/data is restored on node n1" in said
        assert (await site.client.get("secret", "default", "s")).data["k"] == b"swordfish"
        yield await site.data("default", "data")


@pytest.mark.parametrize(
    ("place", "size", "starts_new_cluster"),
    [
        # The next test restores a new cluster from a bucket.
        ("bucket", 40 * MIB, False),
        pytest.param("bucket", 256 * MIB, True, marks=exhaustive),
        pytest.param("folder", 40 * MIB, True, marks=exhaustive),
    ],
)
async def test_a_second_backup_transfers_about_the_change_and_the_bucket_alone_restores_it(
    place, size, starts_new_cluster, request, tmp_path
):
    backups = Backups(request.getfixturevalue(place), tmp_path)
    rng = random.Random(1)
    async with site_of() as site:
        await Database(site.cluster, site.client).start("local", row_seconds=0.2)
        await site.type("create secret generic s --from-literal=k=swordfish")
        data = await site.data("default", "data")
        fill(data)
        with (data / "middle").open("wb") as file:
            file.writelines(rng.randbytes(MIB) for _ in range(size // MIB))
        first = await backups.take(site, DAYS[0])
        before = sum((await backups.files()).values())
        with (data / "middle").open("r+b") as file:
            file.seek(size // 2)
            file.write(rng.randbytes(MIB))
        second = await backups.take(site, DAYS[1])
        growth = sum((await backups.files()).values()) - before
        print(f"{size=} {growth=} file={second.backup.size}\n{first.traffic}\n{second.traffic}")
        assert (first.warning, second.warning, second.volumes) == ("", "", 1)
        assert min(first.traffic.from_nodes, first.traffic.to_destination, before) > size
        # restic cuts files into chunks of 0.5 to 8 MiB, at places that depend on a random value of the
        # repository. So a change costs its own size, and the rest of the two chunks at its ends.
        for count in (growth, second.traffic.from_nodes, second.traffic.to_destination):
            assert MIB < count < 18 * MIB
        assert second.traffic.from_destination < growth + MIB
        assert second.traffic.to_nodes < MIB // 4
        assert second.backup.size < MIB
        wanted = described(data)
        content = (data / "middle").read_bytes()

    await backups.restic("volumes/default/data", "restore", "latest", f"--target={tmp_path}/read")
    assert described(tmp_path / "read/data") == wanted
    assert (tmp_path / "read/data/middle").read_bytes() == content
    assert is_of_one_moment(tmp_path / "read/data")
    if starts_new_cluster:
        async with restored_cluster(backups, tmp_path / "new") as restored:
            assert described(restored) == wanted
            assert (restored / "middle").read_bytes() == content
    # Each repository has only the key of the user's password, and no lock is left.
    names = await backups.files()
    assert sum(name.split("/")[-2:-1] == ["keys"] and name != "keys/config" for name in names) == 2
    assert not [name for name in names if "/locks/" in name]


async def test_a_lost_cluster_returns_from_its_scheduled_backup(bucket, tmp_path):
    backups = Backups(bucket, tmp_path)
    flags = [PATIENT, f"--backup-to={bucket.text}", *bucket.flags, "--backup-volumes", RARELY]
    flags.append(f"--backup-password-file={backups.password_file}")
    async with site_of(data_dir=tmp_path / "old") as site:
        await Database(site.cluster, site.client).start("local", row_seconds=0.05)
        await site.type("create secret generic s --from-literal=k=swordfish")
        fill(await site.data("default", "data"))
        wanted = described(await site.data("default", "data"))
    # The master takes its first backup as soon as it starts, before the node has connected.
    async with site_of(data_dir=tmp_path / "old", master_flags=flags) as site:
        reports = []

        def is_saved(events):
            reports[:] = [each.message for each in events.values() if each.reason.startswith("Backup")]
            return reports

        await until_objects(site.client, EVENT, "default", is_saved)
        assert "it has 1 volume, and uploaded" in reports[0], reports
    shutil.rmtree(tmp_path / "old")

    async with restored_cluster(backups, tmp_path / "new") as restored:
        assert described(restored) == wanted


@pytest.mark.parametrize("where", [pytest.param("folder", marks=exhaustive), "bucket"], indirect=True)
async def test_old_data_is_pruned_and_a_time_is_chosen(where, tmp_path):
    backups = Backups(where, tmp_path)
    rng = random.Random(2)
    contents = [rng.randbytes(4 * MIB) for _ in range(3)]
    async with site_of() as site:
        await Database(site.cluster, site.client).start("local", row_seconds=0.2)
        data = await site.data("default", "data")
        (data / "secret").write_text("a row in clear")
        for day, content in zip(DAYS, contents, strict=False):
            (data / "middle").write_bytes(content)
            assert (await backups.take(site, day, keep=2)).warning == ""
        assert 8 * MIB < sum((await backups.files()).values()) < 9 * MIB
        listed = json.loads(await backups.restic("volumes/default/data", "snapshots", "--json"))
        assert [each["tags"] for each in listed] == [
            [f"orchestra-{SERIES}-2026030{day}T023000Z.snapshot"] for day in (2, 3)
        ]
        await backups.restic("volumes/default/data", "check", "--read-data")
        assert not files_with(tmp_path / "backups", b"a row in clear", PASSWORD.encode(), b"PRIVATE KEY")
        table = await site.type(f"snapshot list --volumes --no-headers {where.words}")
        assert [line.split()[1:4] for line in table.splitlines()] == [
            [f"2026-03-0{day}T02:30:00Z", "default", "data"] for day in (2, 3)
        ]

        restore = f"snapshot restore-volumes {backups.words} data"
        assert "its oldest backup is of 2026-03-02" in await site.type(f"{restore} --at 2026-03-01T12:00Z", 1)
        assert "set --password-file" in await site.type(f"snapshot restore-volumes {where.words} data", 2)
        (tmp_path / "wrong").write_text("another")
        assert "does not open" in await site.type(f"{restore} --password-file {tmp_path}/wrong", 1)
        said = await site.type(f"{restore} --at 2026-03-02T23:00Z")
        assert (data / "middle").read_bytes() == contents[1]
        assert (data.parent / "snapshots").joinpath(
            *[path.name for path in data.parent.glob("snapshots/before-*")], "middle"
        ).read_bytes() == contents[2]
        assert "its previous data is the snapshot before-restore-" in said

        # The data of a deleted claim stays for 30 days.
        await site.type("delete deployment/db pvc/data")
        await site.type(f"{restore} --to-namespace other")
        assert (await site.data("other", "data")).joinpath("middle").read_bytes() == contents[2]
        assert (await backups.take(site, DAYS[3], keep=1)).warning == ""
        assert sum(name.startswith("volumes/default/data/snapshots/") for name in await backups.files()) == 1
        assert (await backups.take(site, DAYS[3] + 30 * 86400, keep=1)).warning == ""
        assert not [name for name in await backups.files() if name.startswith("volumes/default/")]
