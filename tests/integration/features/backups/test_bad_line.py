"""Backups and restores over a slow line with faults finish, and transfer little more than their data."""

import asyncio
import contextlib
import os
import time

import pytest

from orchestra.base.errors import OrchestraError, Unavailable
from orchestra.pb.ledger_v1_pb2 import BackUpRequest
from tests.integration.features.backups.bad_line import bad_line
from tests.integration.features.backups.restic_clusters import DAYS, Backups, site_of
from tests.integration.features.backups.test_enabling import enabling
from tests.integration.features.backups.test_images import push
from tests.integration.features.backups.test_last_good import filled_claims
from tests.needs import needs, needs_root
from tests.waiting import until

pytestmark = [needs("restic"), needs_root]
MB = 1_000_000


@contextlib.contextmanager
def at_most(line, limit, what):
    line.transferred = 0
    began = time.monotonic()
    yield
    print(
        f"{what}: {line.transferred / MB:.2f} MB in {time.monotonic() - began:.0f} s, {len(line.faults)} faults"
    )
    line.faults.clear()
    assert line.transferred < limit, what


@pytest.mark.parametrize(
    ("size", "volumes", "bits_per_second", "outage_seconds"),
    [
        (40 * MB, 1, 1000 * MB, 2),
        pytest.param(300 * MB, 36, 20 * MB, 120, marks=[pytest.mark.exhaustive, pytest.mark.timeout(2400)]),
    ],
)
async def test_a_backup_and_a_restore_finish(
    size, volumes, bits_per_second, outage_seconds, bucket, tmp_path
):
    async with bad_line(bucket) as line, site_of() as site:
        folders = await filled_claims(site, tmp_path, *(f"v{number}" for number in range(volumes)))
        content = os.urandom(size)
        (folders[0] / "rows").write_bytes(content)
        await push(site.type, tmp_path / "shop", "shop:1", size // 5)
        line.bytes_per_second = bits_per_second / 8
        line.fail_randomly(one_in=50, seed=1)
        # A fault costs up to two packs of a random size, which matters with little data.
        factor = 1.2 if size > 100 * MB else 1.7

        line.plan_outage(size // 2, outage_seconds)
        with at_most(line, factor * (size + size // 5), "the first backup"):
            await site.type(f"{enabling(Backups(line.where, tmp_path))} --timeout=0")
        with at_most(line, 5 * MB, "an unchanged backup"):
            await site.type("backup now --timeout=0")

        (folders[0] / "rows").unlink()
        line.plan_outage(size // 2, outage_seconds, "reset")
        with at_most(line, factor * size, "the restore"):
            await site.type("backup restore v0")
        assert (folders[0] / "rows").read_bytes() == content


@pytest.mark.parametrize("victim", ["master", pytest.param("agent", marks=pytest.mark.exhaustive)])
async def test_a_backup_and_a_restore_continue_after_a_crash(victim, bucket, tmp_path):
    size = 60 * MB
    async with bad_line(bucket) as line, site_of() as site:
        backups = Backups(line.where, tmp_path)
        await site.type(enabling(backups))
        (folder,) = await filled_claims(site, tmp_path, "data")
        content = os.urandom(size)
        (folder / "rows").write_bytes(content)
        member = site.cluster.master if victim == "master" else site.cluster.agents["n1"]

        async def crash_halfway():
            line.plan_outage(size * 2 // 3, 3600)
            await until(lambda: line.is_down, seconds=300)
            killed = member.pid
            site.cluster.kill(member)
            await until(lambda: member.pid not in (killed, None, 0))
            await until(site.client.backups.report, retry_on=Unavailable)
            line.end_outage()

        with at_most(line, 1.5 * size, "the backup"):
            await site.client.backups.back_up(BackUpRequest())
            await crash_halfway()
            await site.type("backup now")
        (folder / "rows").write_text("damaged")
        with at_most(line, 1.5 * size, "the restore"):
            # The restore ends with the leader's term.
            await asyncio.gather(site.type("backup restore data", int(victim == "master")), crash_halfway())
            if victim == "master":
                await site.type("wait node/n1 --for=condition=Ready")
                assert (folder / "rows").read_text() == "damaged"
                await site.type("backup restore data")
        assert (folder / "rows").read_bytes() == content
        await until(lambda: site.type("get pv -o yaml"), lambda volumes: "snapshots/_" not in volumes)


@pytest.mark.exhaustive
@pytest.mark.timeout(1200)
async def test_an_outage_outlasts_the_time_limits_of_restic(bucket, tmp_path):
    size = 60 * MB
    async with bad_line(bucket) as line, site_of() as site:
        (folder,) = await filled_claims(site, tmp_path, "data")
        (folder / "rows").write_bytes(os.urandom(size))
        # restic repeats a request after five minutes, and renews its lock as often.
        line.plan_outage(size // 2, 330)
        with at_most(line, 1.5 * size, "the backup"):
            said = await site.type(f"{enabling(Backups(line.where, tmp_path))} --timeout=0")
        assert "waiting up to 15 minutes for the bucket: cannot " in said


@pytest.mark.exhaustive
async def test_a_backup_continues_after_it_has_given_up(bucket, tmp_path):
    size = 60 * MB
    async with bad_line(bucket) as line, site_of() as site:
        backups = Backups(line.where, tmp_path)
        line.where.location.line.patience_seconds = 1
        (folder,) = await filled_claims(site, tmp_path, "data")
        (folder / "rows").write_bytes(os.urandom(size))
        line.plan_outage(size * 2 // 3, 3600)
        with at_most(line, 1.5 * size, "the backup"):
            with pytest.raises(OrchestraError, match="tried for 1 s"):
                await backups.take(site, DAYS[0])
            line.end_outage()
            assert (await backups.take(site, DAYS[1])).warning == ""
