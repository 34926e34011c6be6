"""What a backup deletes, and what goes wrong in a place."""

import shutil

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.master.backups.job import Job, Outcome
from orchestra.master.backups.places import open_place
from orchestra.master.backups.plan import Backup
from orchestra.master.backups.worker import carry_out
from orchestra.store.mvcc.model import Put, Range, Txn
from orchestra.store.replication.backup import write_backup
from orchestra.store.replication.member import Member
from tests.integration.access.secure_master import secure_master, typed

SERIES = "a" * 12


async def test_old_backups_go_only_after_a_good_new_one(where, tmp_path):
    async with secure_master(tmp_path / "m1") as master:
        await master.good("create secret generic s --from-literal=k=v")
        await master.good(f"snapshot save {tmp_path}/good")
        (secret,) = (await master.backend.store.range(Range(b"/registry/secrets/default/s"))).kvs
    member = await Member.open(tmp_path / "m1")
    try:
        await member.store.txn(Txn((), [Put(secret.key, secret.value[:-1])]))
        write_backup([part async for part in member.snapshot_chunks()], tmp_path / "closed")
    finally:
        await member.close()
    (tmp_path / "cut").write_bytes((tmp_path / "good").read_bytes()[:-9])
    others = {"mine.snapshot", Backup(1, "b" * 12).name}

    async def attempt(taken, source, keys="good.keys"):
        (scratch := tmp_path / str(taken)).mkdir()
        file = shutil.copyfile(tmp_path / source, scratch / "backup")
        return await carry_out(Job(file, Backup(taken, SERIES), taken, where.location, 1, tmp_path / keys))

    def names(*times):
        return others | {Backup(taken, SERIES).name for taken in times}

    async with open_place(where.location, create=True) as place:
        for name in names(1):
            await place.put(name, tmp_path / "good")
        with pytest.raises(OrchestraError, match="damaged when it was read back"):
            await attempt(2, "cut")
        with pytest.raises(OrchestraError, match="Secrets are encrypted"):
            await attempt(3, "good", "lost.keys")
        assert (await attempt(4, "closed")).warning == "Secrets do not decrypt (1): default/s"
        assert set(await place.sizes()) == names(1, 3, 4)
        assert await attempt(5, "good") == Outcome(Backup(5, SERIES))
        assert set(await place.sizes()) == names(5)


async def test_a_list_has_all_pages(bucket, tmp_path):
    (file := tmp_path / "file").write_text("x")
    async with open_place(bucket.location) as place:
        for number in range(1001):
            await place.put(str(number), file)
        assert len(await place.sizes()) == 1001


async def test_refusals_of_a_store_name_their_remedy(bucket, tmp_path):
    (tmp_path / "wrong").write_text("AWS_ACCESS_KEY_ID=tester\nAWS_SECRET_ACCESS_KEY=a-wrong-one")
    for words, said in (
        (f"s3://backups --s3-credentials-file={tmp_path}/wrong", "check the secret key"),
        (f"s3://backups --s3-credentials-file={tmp_path}/s3.crt", "needs the lines"),
        ("s3://backups --s3-ca-file=", "check the address and --s3-ca-file"),
        ("s3://missing", "create the bucket"),
        ("s3://backups/none.snapshot", "NoSuchKey"),
        ("s3://backups", "without scheduled backups"),
    ):
        code, _, err = await typed(f"snapshot status {' '.join(bucket.flags)} {words}")
        assert (code, said in err) == (1, True), err
