"""Masters and agents of the release before the last are refused, and a cluster that was stopped as a whole starts."""

from functools import partial
from pathlib import Path

import pytest

from orchestra.base.versions import UPGRADE_ADVICE
from orchestra.store.kv.election import LEADER_KEY
from tests.needs import needs_root
from tests.released.group import (
    MASTERS,
    SERVER,
    etcd_of,
    reset_agent,
    start_agent,
    start_master,
    until_masters_listen,
)
from tests.released.site import ROOT, Site
from tests.released.versions import LAST_RELEASE, VERSIONS, old_code
from tests.waiting import until

pytestmark = needs_root
TOO_OLD = VERSIONS[-2]
ADDRESS = "127.84.0.11"
FIRST = f"{MASTERS['m1']}:7170"
POD = """
apiVersion: v1
kind: Pod
metadata: {name: kept}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: main, command: [sleep, "1000"]}]
"""


async def until_refusal_is_logged(site: Site, name: str) -> None:
    await until(site.log(name).read_text, lambda text: UPGRADE_ADVICE in text)


async def start_alone(site: Site, name: str, *words: str, code: Path = ROOT) -> None:
    address = MASTERS[name]
    await site.start(
        name, "master", "--name", name, "--listen", f"{address}:7170", "--peer-listen", f"{address}:7171",
        "--data-dir", name, *words, code=code,
    )  # fmt: skip


async def join_string(site: Site, code: Path) -> str:
    return (await site.until_done("token", "create", "--role", "master", "-s", FIRST, code=code)).strip()


async def test_an_agent_and_a_master_refuse_each_other(tmp_path: Path) -> None:
    old = old_code(TOO_OLD)
    async with Site(tmp_path) as site:
        await start_alone(site, "m1", code=old)
        await until_masters_listen(site, "m1")
        # With --stop-pods, its spawner ends with it, as when the machine is restarted.
        words = "--name", "n1", "--master", FIRST, "--data-dir", "n1", "--address", ADDRESS, "--stop-pods"
        await site.start("n1", "agent", *words, code=old)
        await start_agent(site, "n2", "127.84.0.12", 22000)
        try:
            (tmp_path / "pod.yaml").write_text(POD)
            await site.until_done("apply", "-f", "pod.yaml", "-s", FIRST, code=old)
            await site.printed("wait", "pod/kept", "--for=condition=Ready", "-s", FIRST, code=old)
            await until_refusal_is_logged(site, "n2")
            assert await site.printed("get", "nodes", "-o", "name", "-s", FIRST, code=old) == "node/n1\n"

            await site.stop("m1")
            await start_alone(site, "m1")
            await until_refusal_is_logged(site, "n1")
            _, out, _ = await until(lambda: site.run("status", "-s", FIRST), lambda ran: "refused" in ran[1])
            assert "node/n1: It is refused" in out

            await site.stop("n1")
            await start_agent(site, "n1", ADDRESS, 21000)
            await site.printed("wait", "node/n1", "node/n2", "--for=condition=Ready", "-s", FIRST)
            await site.until_done("exec", "-s", FIRST, "kept", "--", "true")
        finally:
            await reset_agent(site, "n1")
            await reset_agent(site, "n2")


@pytest.mark.exhaustive
async def test_masters_refuse_each_other_until_all_are_new(tmp_path: Path) -> None:
    old = old_code(TOO_OLD)
    async with Site(tmp_path) as site:
        for name in MASTERS:
            await start_master(site, name, old)
        await until_masters_listen(site, *MASTERS)
        await site.until_done("create", "configmap", "before", "-s", SERVER, code=old)
        await site.stop("m1")
        await start_master(site, "m1")
        for name in MASTERS:
            await until_refusal_is_logged(site, name)
        assert "connected to a peer" not in site.log("m1").read_text().rpartition("opened the store")[2]

        await site.stop("m2")
        await start_master(site, "m2")
        await site.until_done("get", "configmap/before", "-s", FIRST)
        await until(lambda: site.run("member", "list", "-s", FIRST), lambda ran: "TooOld" in ran[1])
        for name in ("m1", "m2"):
            status = partial(site.run, "status", "--request-timeout=2s", "-s", f"{MASTERS[name]}:7170")
            await until(status, lambda ran: "once these masters run this version: m3. Start or" in ran[1])


@pytest.mark.parametrize("is_joiner_old", [pytest.param(False, marks=pytest.mark.exhaustive), True])
async def test_a_master_does_not_join_across_the_gap(tmp_path: Path, is_joiner_old: bool) -> None:
    first, joiner = (ROOT, old_code(TOO_OLD)) if is_joiner_old else (old_code(TOO_OLD), ROOT)
    async with Site(tmp_path) as site:
        await start_alone(site, "m1", code=first)
        await start_alone(site, "m2", "--join", await join_string(site, first), code=joiner)
        await until_refusal_is_logged(site, "m2")
        assert "m2" not in await site.printed("member", "list", "-s", FIRST, code=first)


@pytest.mark.exhaustive
async def test_a_master_of_the_last_release_joins(tmp_path: Path) -> None:
    async with Site(tmp_path) as site:
        await start_alone(site, "m1")
        await start_alone(site, "m2", "--join", await join_string(site, ROOT), code=old_code(LAST_RELEASE))
        await until(site.log("m2").read_text, lambda text: "promoted to a voting member" in text)


@pytest.mark.exhaustive
async def test_an_old_master_that_starts_later_on_etcd_is_named_and_deposed(tmp_path: Path) -> None:
    async with Site(tmp_path) as site, etcd_of(site) as etcd:
        for name, code in (("m1", ROOT), ("m2", old_code(TOO_OLD))):
            listen = f"--listen={MASTERS[name]}:7170"
            await site.start(name, "master", f"--name={name}", listen, etcd, "--insecure", code=code)
            await until_masters_listen(site, name)

        async def is_named() -> bool:
            _, out, _ = await site.run("status", "-s", FIRST)
            return f"master at {MASTERS['m2']}:7170 runs an earlier release" in out and UPGRADE_ADVICE in out

        await until(is_named)
        while "elected leader" not in site.log("m2").read_text():
            await site.output_of("etcdctl", "del", LEADER_KEY.decode())
        # Only a new leader names it.
        await until(is_named)
        await site.stop("m2")
        await until(lambda: site.run("status", "-s", FIRST), lambda ran: "earlier release" not in ran[1])
