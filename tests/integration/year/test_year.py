"""An operator's year, in a seeded random order.

After each event, every database must have exactly the rows that were written to it. Only a destroyed disk
takes it back to its last backup. So an application that has started on empty data fails the test, whatever
`status` says. `ORCHESTRA_TEST_SEEDS=2..9` tries other years.
"""

import asyncio
import contextlib
import random
import re
import shutil

import pytest

from tests.images import busybox
from tests.integration.features.backups.bad_line import bad_line
from tests.integration.features.backups.conftest import bucket  # noqa: F401
from tests.integration.features.compose.site import open_site
from tests.integration.year.applications import IMAGE_WITH_VOLUME
from tests.integration.year.owner import NODES, Operator
from tests.needs import needs, needs_root
from tests.seeds import seeds
from tests.waiting import until

pytestmark = [needs_root, needs("nft", "busybox")]


def choose(operator, rng, is_suitable=lambda _: True):
    return rng.choice([each for each in operator.applications if is_suitable(each)])


def roll_back(application, replicas):
    for replica in replicas:
        application.rows[replica] = list(application.saved.get(replica, []))


async def update(operator, rng):
    for application in rng.sample(operator.applications, 3):
        application.version += 1
        await operator.deploy(application)


async def scale(operator, rng):
    application = choose(operator, rng, lambda each: each.can_scale)
    await scale_to(operator, [application], [2, 1, 2] if application.replicas == 1 else [1])


async def scale_to(operator, applications, counts):
    for replicas in counts:
        for application in applications:
            application.replicas = replicas
            await operator.deploy(application)
            await operator.scaled_pods(application)
        await operator.check_and_write()
    # A backup must know a volume before its disk may be destroyed.
    await operator.back_up()


async def drain(operator, rng):
    queue = operator.applications[-1]
    node = (await operator.places(queue))[0]
    await operator.desk.type(f"drain {node} --ignore-daemonsets --wait-for-replacements=false")
    await operator.switch_off(node)
    assert await operator.rows_in(queue, 0) == queue.rows[0]
    await operator.switch_on(node)
    await operator.desk.type(f"uncordon {node}")


async def new_card(operator, rng):
    node = (await operator.places(choose(operator, rng)))[0]
    lost = {}
    for application in operator.applications:
        if replicas := [
            each for each, place in (await operator.places(application)).items() if place == node
        ]:
            lost[application.name] = replicas
    waiting = [each for each in operator.applications if each.name in lost]
    queue = operator.applications[-1]
    await until(lambda: operator.rows_in_replica(queue), lambda rows: rows == queue.rows[0], retry_on=OSError)
    await operator.switch_off(node)
    operator.wipe(node)
    for application in waiting:
        if application.has_folder:
            shutil.rmtree(operator.folder(application).path)
        if application is not queue:
            roll_back(application, lost[application.name])
    await operator.desk.type(f"revoke node/{node}")
    await operator.switch_on(node)
    await operator.wait_for_nodes()
    await operator.follow_advice(waiting)


async def down_and_up(operator, rng):
    application = choose(operator, rng, lambda each: each.mount)
    await operator.folder(application).type("compose down")
    if rng.random() < 0.5:
        await operator.back_up()
    await operator.deploy(application)


async def fresh_clone(operator, rng):
    application = choose(operator, rng, lambda each: each.has_folder)
    await operator.folder(application).type("compose down")
    await operator.back_up()
    shutil.rmtree(operator.folder(application).path)
    operator.folder(application).write("data/.gitkeep", "")
    assert "backup restore" in (await operator.deploy(application, code=1)).err
    await operator.desk.type(f"backup restore {application.name}")
    await operator.deploy(application)


async def mistaken_deletion(operator, rng):
    application = choose(operator, rng, lambda each: each.mount.startswith("rows:"))
    await operator.back_up()
    await operator.folder(application).type("compose down -v")
    await operator.deploy(application)
    assert await operator.rows_in(application, 0) == []
    assert "rows" in (await operator.desk.type("backup restore", code=1)).err
    await operator.desk.type(f"backup restore {application.name}")


async def deleted_file(operator, rng):
    application = choose(operator, rng, lambda each: len(each.rows) == 1)
    await operator.back_up()
    await operator.shell(application, 0, "rm /data/rows")
    await operator.desk.type(f"backup restore {application.name} rows")


async def bucket_outage(operator, rng):
    line = operator.line
    line.plan_outage(after_bytes=rng.randrange(50_000), seconds=3600)
    backup = asyncio.create_task(operator.back_up())
    try:
        await until(lambda: len(line.faults) >= 3 or backup.done())
        assert not backup.done()
        line.end_outage()
        await backup
    finally:
        backup.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await backup
    line.faults.clear()


async def install_anew(operator, *, keeps_nodes):
    for name in ("m1", *NODES):
        await operator.switch_off(name)
        if keeps_nodes and name in NODES:
            await operator.reset(name)
        else:
            operator.wipe(name)
    for name in ("m1", *NODES):
        await operator.switch_on(name)
    await operator.wait_for_nodes()


async def rebuild_on_the_same_disks(operator, rng):
    await install_anew(operator, keeps_nodes=True)
    application = choose(operator, rng, lambda each: each.storage_class == "local")
    await operator.deploy(application)
    code, _ = await until(operator.status, lambda said: "orchestra patch pv" in said[1])
    assert (code, await operator.running(application)) == (1, {})
    await operator.confirm_kept_volumes()
    await operator.deploy_all()
    await operator.check_and_write()
    await operator.enable_backups()
    operator.note_backup()
    assert "Emptied" not in (await operator.desk.type("backup status")).out


async def rebuild_from_the_bucket(operator, rng):
    # Their new deployments will lack the second replicas' claims, which the restore must bring back.
    scaled = [each for each in operator.applications if each.can_scale]
    await scale_to(operator, scaled, [2, 1])
    await install_anew(operator, keeps_nodes=False)
    for application in operator.applications:
        shutil.rmtree(operator.folder(application).path)
        roll_back(application, application.rows)
    await operator.enable_backups()
    chosen = [*scaled, choose(operator, rng)]
    deployed = [each for each in operator.applications if each.has_folder or each in chosen]
    await operator.desk.type("apply -f class.yaml")
    for application in deployed:
        if application.has_folder:
            operator.folder(application).write("data/.gitkeep", "")
        await operator.deploy(application)
        await operator.rows_in(application, 0)
        code, _ = await operator.advice_on(application)
        assert code == 1
    # The fresh databases are as large as the old ones.
    await operator.desk.type("backup now")
    assert (await operator.desk.type("backup status", code=1)).out.count("Emptied") >= len(deployed)
    refusal = (await operator.desk.type("backup restore", code=1)).err
    for application in operator.applications:
        verb = "restore" if application in deployed else "list"
        assert re.search(f"backup {verb} .*-n {application.name}", refusal)
    # The objects of this one come from the new series, and its data from the old.
    await operator.desk.type(f"delete statefulset db -n {scaled[-1].name}")
    for application in operator.applications:
        await operator.desk.type(f"backup restore {application.name}")
    assert "Emptied" not in (await operator.desk.type("backup status")).out
    await scale_to(operator, scaled, [2])


OWN_EVENTS = [update, scale, drain, new_card, rebuild_on_the_same_disks, rebuild_from_the_bucket]
# tests/integration/features/backups also has each of these, with one application.
REPEATED_EVENTS = [down_and_up, fresh_clone, mistaken_deletion, deleted_file, bucket_outage]


@pytest.mark.parametrize(
    "events",
    [
        pytest.param(OWN_EVENTS, id="short", marks=pytest.mark.timeout(1200)),
        pytest.param(
            (OWN_EVENTS + REPEATED_EVENTS) * 5,
            id="long",
            marks=[pytest.mark.exhaustive, pytest.mark.timeout(3600)],
        ),
    ],
)
@pytest.mark.parametrize("seed", seeds())
async def test_no_row_is_lost_in_a_year(seed, events, bucket, tmp_path):  # noqa: F811
    rng = random.Random(seed)
    async with bad_line(bucket) as line, open_site(tmp_path, nodes=len(NODES)) as site:
        site.registry.push(f"library/{IMAGE_WITH_VOLUME}:latest", [busybox()], {"Volumes": {"/data": {}}})
        operator = Operator(site, line)
        await operator.deploy_all()
        await operator.check_and_write()
        await operator.enable_backups()
        operator.note_backup()
        for number, event in enumerate(rng.sample(events, len(events))):
            await operator.check_and_write()
            print(f"\n# {number + 1}: {event.__name__}")
            await event(operator, rng)
        await operator.check_and_write()
        await operator.back_up()
        await until(operator.status, lambda said: said[0] == 0)
