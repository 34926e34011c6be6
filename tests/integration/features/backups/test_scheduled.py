"""Real masters take backups, and new ones start from them."""

import json

import aiohttp
import pytest

from orchestra.aio.prometheus import Metrics
from orchestra.features.backups.control.progress import KEY
from orchestra.hosts.local.addresses import free_ports
from orchestra.store.mvcc.model import Put, Range, Txn
from tests.integration.access.secure_master import files_with, secure_master, typed
from tests.scrapes import Scrape
from tests.waiting import until

# Its times are in 2024 and 2079: no test runs into one.
RARELY = "--backup-schedule=@every 480000h"
LAST = "orchestra_backup_last_success_timestamp_seconds"


async def told(master, reason, count=1):
    """Waits for events, and returns their messages."""

    async def messages():
        events = (await master.owner.list("events", "default")).items
        return [each.message for each in events if each.reason == reason]

    return await until(messages, lambda found: len(found) >= count, what=reason, seconds=300)


async def listed(where):
    code, out, err = await typed(f"snapshot list {where.words} -o json")
    assert code == 0, err
    return [each["name"] for each in json.loads(out)["items"]]


@pytest.mark.parametrize(
    "where", [pytest.param("folder", marks=pytest.mark.exhaustive), "bucket"], indirect=True
)
async def test_a_new_master_finds_objects_and_secrets_in_a_scheduled_backup(where, tmp_path):
    flags = (f"--backup-to={where.text}", *where.flags, "--backup-keep=1", RARELY)
    async with secure_master(tmp_path / "old") as master:
        await master.good("create secret generic s --from-literal=k=correct-horse")
        await master.good("create configmap c --from-literal=k=v")
        await master.good(f"snapshot keys {tmp_path}/keys")
    async with secure_master(tmp_path / "old", *flags) as master:
        (saved,) = await told(master, "BackupSaved")
    (name,) = await listed(where)
    assert f"{where.text}/{name}" in saved
    assert not (tmp_path / "old" / "backup-trial").exists()
    restore = f"snapshot restore {where.words} --data-dir {tmp_path}/new"
    assert "it has no keys: set --key-file" in (await typed(restore))[2]
    assert (await typed(f"{restore} --key-file {tmp_path}/keys"))[::2] == (
        0,
        f"The newest backup is {name}\n",
    )
    async with secure_master(tmp_path / "new", *flags) as master:
        assert (await master.owner.get("secret", "default", "s")).data["k"] == b"correct-horse"
        assert (await master.owner.get("configmap", "default", "c")).data["k"] == "v"
        await told(master, "BackupSaved")
    # The restored cluster leaves alone what it came from.
    assert len(await listed(where)) == 2
    assert "several clusters" in (await typed(restore))[2]
    assert (await typed(f"snapshot status {where.text}/{name} {' '.join(where.flags)}"))[0] == 0
    assert set(files_with(tmp_path, b"correct-horse", b"PRIVATE KEY")) == {"keys", "master.keys"}


async def test_a_failure_is_told_and_the_schedule_goes_on(folder, tmp_path):
    folder.location.write_text("in the way")
    metrics = f"127.0.0.1:{free_ports(1)[0]}"
    flags = (f"--backup-to={folder.text}", "--backup-schedule=@every 2s", "--backup-keep=1")
    async with secure_master(tmp_path / "m1", *flags, f"--metrics-listen={metrics}") as master:
        assert "backups: Not a directory" in (await told(master, "BackupFailed"))[0]
        folder.location.unlink()
        first = min(await told(master, "BackupSaved", 2))
        async with aiohttp.request("GET", f"http://{metrics}/metrics") as response:
            samples = dict(line.rsplit(" ", 1) for line in (await response.text()).splitlines())
    assert {name in first for name in await listed(folder)} == {False}
    assert float(samples['orchestra_backups_total{result="success"}']) >= 2
    assert float(samples['orchestra_backups_total{result="failure"}']) >= 1
    assert float(samples[LAST]) > 0
    assert "holds backups" in (await master.run(f"snapshot keys {folder.text}/keys"))[2]


async def test_a_new_leader_finishes_the_backup_of_the_former_one(folder, tmp_path):
    flags = (f"--backup-to={folder.text}", RARELY)
    async with secure_master(tmp_path / "m1", *flags) as first:
        await told(first, "BackupSaved")
        names, store = await listed(folder), first.backend.store
        progress = json.loads((await store.range(Range(KEY))).kvs[0].value)
        # As if it had stored the file, and died before it could record that.
        await store.txn(Txn((), [Put(KEY, json.dumps({**progress, "taken": 1}).encode())]))
        async with secure_master(tmp_path / "m2", "--name=m2", f"--join={first.address}", *flags) as second:

            async def has_finished():
                second.assembled[0].add_metrics(metrics := Metrics())
                if LAST not in metrics.text():
                    await first.backend.transfer_leadership()
                return Scrape(metrics.text()).total(LAST) == progress["taken"]

            await until(has_finished)
    assert await listed(folder) == names
