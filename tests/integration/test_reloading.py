"""Masters and agents that run from a configuration file, and get SIGHUP."""

import asyncio
import contextlib
import json
import os
import signal
import sys
from pathlib import Path

import pytest

from orchestra.aio.rpc.contract import CallError
from orchestra.base.errors import ApiError
from orchestra.hosts.local.addresses import free_ports
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core, meta
from orchestra_agent.daemon.cleanup import stop_leftovers
from tests.integration.access.secure_master import Callers
from tests.integration.api_master import serving
from tests.integration.test_agent import is_running, main_of, pod, said, seen
from tests.needs import needs_root
from tests.waiting import until

ORCHESTRA = (sys.executable, "-m", "orchestra.cli.main")


class Daemon:
    def __init__(self, folder, values):
        self.file, self.log, self.data = folder / "config.json", folder / "log", folder / "data"
        self.values = {"data-dir": str(self.data), **values}
        self.file.write_text(json.dumps(self.values))

    async def logged(self, text, after=0):
        await until(
            lambda: self.log.read_text()[after:],
            lambda said: text in said or self.process.returncode is not None,
        )
        assert text in self.log.read_text()[after:]
        return self.log.read_text()[after:]

    async def reload(self, changes, answer="config: reloaded"):
        """changes: against the first file. Returns what the process logs."""
        before = len(self.log.read_text())
        self.file.write_text(json.dumps(self.values | changes))
        self.process.send_signal(signal.SIGHUP)
        return await self.logged(answer, before)


@contextlib.asynccontextmanager
async def started(role, folder, values, before=(), stdin=asyncio.subprocess.DEVNULL):
    daemon = Daemon(folder, values)
    with daemon.log.open("w") as log:
        daemon.process = await asyncio.create_subprocess_exec(
            *before, *ORCHESTRA, role, "--config", daemon.file, stdin=stdin, stdout=log, stderr=log
        )
    try:
        await daemon.logged("agent started" if role == "agent" else "master: serving")
        yield daemon
    finally:
        if daemon.process.returncode is None:
            daemon.process.kill()
        await daemon.process.wait()
        if role == "agent" and daemon.data.exists():
            await stop_leftovers(daemon.data)


def node_values(master, runtime):
    return {"name": "n1", "master": master.address, "runtime": runtime, "network": "host"}


async def node_is(master, holds):
    await until(lambda: master.client.list("nodes"), lambda found: any(map(holds, found.items)))


def config_map(name):
    return core.ConfigMap(metadata=meta.ObjectMeta(name=name, namespace="default"))


async def check_audit(daemon, master, path):
    await daemon.reload({"audit-level": "metadata", "audit-log-path": str(path)})
    await master.owner.list("jobs", "default")
    await until(lambda: path.exists() and '"jobs"' in path.read_text())
    full = path.with_name("full")
    full.write_bytes(bytes(1 << 20))
    full.with_suffix(".1").touch()
    await daemon.reload({"audit-log-path": str(full), "audit-log-maxsize": 1, "audit-log-maxbackup": 1})
    await master.owner.create(config_map("one"))
    await until(lambda: full.with_suffix(".1").stat().st_size, lambda found: found > 0)
    assert not full.with_suffix(".2").exists()


async def check_limits(daemon, master):
    credentials = await master.user("ann", "edit")
    calls = master.stub(api, "Objects", credentials)
    ann = master.client(credentials)

    await until(lambda: ann.create(config_map("two")), retry_on=ApiError)
    await daemon.reload({"caller-objects": 1, "caller-streams": 0})
    with pytest.raises(ApiError, match="--caller-objects"):
        await ann.create(config_map("three"))
    asked = {"kind": api.CONFIG_MAP, "namespace": "default"}
    watch = calls.Watch(api.WatchRequest(**asked))
    await watch.read()
    await daemon.reload({"caller-streams": 1})
    with pytest.raises(CallError, match="--caller-streams"):
        await calls.Watch(api.WatchRequest(**asked)).read()
    watch.cancel()
    await daemon.reload({"caller-requests": 1})
    lists = (calls.List(api.ListRequest(**asked)) for _ in range(60))
    assert any(
        "more than 1 requests" in str(each) for each in await asyncio.gather(*lists, return_exceptions=True)
    )


async def test_a_master_takes_audit_settings_and_limits(tmp_path):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    async with (
        started("master", tmp_path, {"listen": address}) as daemon,
        contextlib.AsyncExitStack() as stack,
    ):
        master = Callers(address, stack)
        await master.until_roles()
        assert "need a restart keys=name\n" in await daemon.reload({"name": "m2"})
        await daemon.reload({"audit-level": "none", "node-lease": 0}, "keeping the settings in force")
        assert "changed=nothing" in await daemon.reload({})
        await check_audit(daemon, master, tmp_path / "audit")
        await check_limits(daemon, master)


async def test_a_file_may_have_the_key_processes_which_installers_have_written(tmp_path):
    async with started("master", tmp_path, {"listen": "127.0.0.1:0", "processes": "auto"}) as daemon:
        assert "processes" not in daemon.log.read_text()


async def test_an_agent_takes_labels_log_sizes_and_thresholds(tmp_path):
    async with serving() as master, started("agent", tmp_path, node_values(master, "host")) as daemon:
        await master.client.create(pod("stays", ["sleep", "600"]))
        before = await seen(master, "stays", is_running)
        await daemon.reload({"labels": {"a": "b"}})
        await node_is(master, lambda node: node.metadata.labels.get("a") == "b")
        await daemon.reload({"labels": {"a": "b c"}}, "keeping the settings in force")
        await daemon.reload({"container-log-max-size": "64Ki", "container-log-max-files": 2})
        await node_is(master, lambda node: "a" not in node.metadata.labels)
        await master.client.create(pod("loud", ["sh", "-c", "yes $(seq 99) | head -n 4000"], "Never"))
        await seen(master, "loud", lambda found: found.status.phase == "Succeeded")
        async with master.client.logs("default", "loud") as pieces:
            assert 0 < sum([len(piece) async for piece in pieces]) <= 4 << 16
        assert main_of(await seen(master, "stays", is_running)).containerID == main_of(before).containerID
        assert "yaml" not in await asyncio.to_thread(Path(f"/proc/{daemon.process.pid}/maps").read_text)

        await daemon.reload({"eviction-hard": {"memory.available": "1Pi"}})
        short = "AgentHasInsufficientMemory"
        await node_is(master, lambda node: any(each.reason == short for each in node.status.conditions))
        daemon.process.terminate()
        assert await daemon.process.wait() == 0
        reset = await asyncio.create_subprocess_exec(*ORCHESTRA, "agent", "--config", daemon.file, "--reset")
        assert await reset.wait() == 0
        assert not (daemon.data / "kept").exists()


@needs_root
async def test_an_agent_hides_its_configuration_and_takes_registries_and_shutdown_periods(tmp_path):
    # In the agent's mount namespace /etc/orchestra exists, and OpenRC says that the machine shuts down.
    (tmp_path / "etc/orchestra").mkdir(parents=True)
    (tmp_path / "etc/orchestra/agent.yaml").touch()
    script = """mount -t overlay etc -o "lowerdir=$0/etc:/etc" /etc && mount -t tmpfs run /run &&
        mkdir /run/openrc && echo shutdown > /run/openrc/softlevel && exec "$@" """
    before = ("unshare", "--mount", "sh", "-c", script, tmp_path)
    periods = ("shutdown-grace-period", "shutdown-grace-period-critical-pods")
    async with serving() as master:
        values = node_values(master, "namespaces") | dict.fromkeys(periods, "1h")
        async with started("agent", tmp_path, values, before) as daemon:
            looks = "trap '' TERM; echo sees `ls -A /etc/orchestra 2>&1` end; sleep 600"
            stubborn = pod("stubborn", ["sh", "-c", looks], grace=600)
            stubborn.spec.priority = 2_000_001_000
            stubborn.spec.priorityClassName = "system-node-critical"
            await master.client.create(stubborn)
            await seen(master, "stubborn", is_running)
            assert b"sees end" in await said(master, "stubborn", b"end")

            (tmp_path / "other.yaml").write_text("mirrors: [")
            await daemon.reload({"registries": str(tmp_path / "other.yaml"), **dict.fromkeys(periods, "1s")})
            pulls = pod("pulls", [])
            pulls.spec.containers[0].image = f"{master.address}/absent"
            await master.client.create(pulls)

            await until(
                lambda: master.client.list("events", "default"),
                lambda found: "other.yaml" in str(found.items),
            )
            daemon.process.terminate()
            assert await asyncio.wait_for(daemon.process.wait(), 60) == 0
            assert "its pods keep running" not in daemon.log.read_text()


@pytest.mark.parametrize("disposition", ["default", "ignore"])
async def test_a_closed_terminal_ends_the_process_unless_under_nohup(tmp_path, disposition):
    outer, inner = os.openpty()
    before = ("setsid", "--ctty", "env", f"--{disposition}-signal=HUP")
    with os.fdopen(outer) as window, os.fdopen(inner) as terminal:
        async with started("master", tmp_path, {"listen": "127.0.0.1:0", "v": 0}, before, terminal) as daemon:
            await daemon.reload({})
            length = len(daemon.log.read_text())
            window.close()
            if disposition == "default":
                assert await asyncio.wait_for(daemon.process.wait(), 60) == -signal.SIGHUP
            else:
                await daemon.logged("config: reloaded", length)


async def test_the_log_level_changes(tmp_path):
    async with started("master", tmp_path, {"listen": "127.0.0.1:0"}) as daemon:
        await daemon.reload({"v": -1, "name": "m2"}, "need a restart")
        await daemon.reload({"audit-level": "none"}, "changed=audit-level,v")
        assert daemon.log.read_text().count("config: reloaded") == 1
