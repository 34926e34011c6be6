"""Volumes on a real node, with and without mounts, and after restarts of the agent."""

import contextlib
import os
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from orchestra.pb import core
from orchestra_agent.runtime.spawner.linux import syscalls
from tests.integration.api_master import Master, serving
from tests.integration.test_agent import (
    ISOLATIONS,
    deleted,
    is_running,
    killed,
    master,
    pod,
    running,
    said,
    seen,
    settings,
)
from tests.integration.test_surviving import rebooted
from tests.needs import needs_root
from tests.waiting import until

__all__ = ["master"]

_MS_SHARED = 0x100000


def config(kind: type[core.ConfigMap] | type[core.Secret], **data: Any) -> core.ConfigMap | core.Secret:
    made = kind(data=data)
    made.metadata.name, made.metadata.namespace = "it", "default"
    return made


def with_volumes(name: str, script: str) -> core.Pod:
    """A pod that has ConfigMap and Secret `it` as volumes `open` and `hidden`."""
    made = pod(name, ["sh", "-c", script])
    made.spec.volumes.add(name="open").volumeSource.configMap.localObjectReference.name = "it"
    made.spec.volumes.add(name="hidden").volumeSource.secret.secretName = "it"
    for volume in ("open", "hidden"):
        made.spec.containers[0].volumeMounts.add(name=volume, mountPath=f"/etc/{volume}-it")
    return made


@pytest.mark.parametrize("isolation", ISOLATIONS)
async def test_files_follow_the_api_with_and_without_mounts(
    master: Master, tmp_path: Path, isolation: str
) -> None:
    given = settings(master, tmp_path, runtime=isolation)
    await master.client.create(config(core.ConfigMap, text="one"))
    await master.client.create(config(core.Secret, word=b"sesame"))
    script = (
        'stat -L -c %a "$VOLUME_HIDDEN/word"; cat "$VOLUME_HIDDEN/word"; echo; '
        'until grep -q two "$VOLUME_OPEN/text"; do sleep 0.01; done; echo changed; exec sleep 1000'
    )
    async with running(given):
        await master.client.create(with_volumes("p", script))
        await seen(master, "p", is_running)
        await said(master, "p", b"644\nsesame\n" if isolation == "namespaces" else b"600\nsesame\n")
        words = [path for path in given.data_dir.rglob("word") if path.is_file()]
        if isolation == "namespaces":
            assert not words, "a Secret is on the disk"
        else:
            assert all(path.stat().st_mode & 0o077 == 0 for path in words)
        await master.client.update(config(core.ConfigMap, text="two"))
        await said(master, "p", b"changed")
        await deleted(master, "p")
        assert not list((given.data_dir / "pods").iterdir())
        assert str(given.data_dir) not in Path("/proc/self/mountinfo").read_text()


@pytest.mark.parametrize("isolation", ISOLATIONS)
async def test_a_restarted_agent_keeps_updating_volumes(
    master: Master, tmp_path: Path, isolation: str
) -> None:
    given = settings(master, tmp_path, runtime=isolation)
    await master.client.create(config(core.ConfigMap, text="one"))
    await master.client.create(config(core.Secret, word=b"one"))
    script = (
        'echo started; until grep -q two "$VOLUME_OPEN/text" && grep -q two "$VOLUME_HIDDEN/word"; '
        "do sleep 0.01; done; echo changed; exec sleep 1000"
    )

    async def start(agent: Any) -> None:
        await master.client.create(with_volumes("p", script))
        await seen(master, "p", is_running)
        await said(master, "p", b"started")

    await killed(given, start)
    # Changes one without an agent, and the other after it has restarted.
    await master.client.update(config(core.ConfigMap, text="two"))
    async with running(given) as agent:
        await until(lambda: agent.parts.reporter.connected)
        await master.client.update(config(core.Secret, word=b"two"))
        await said(master, "p", b"changed")
        found = await seen(master, "p", is_running)
        assert found.status.containerStatuses[0].restartCount == 0


@pytest.mark.parametrize("isolation", ISOLATIONS)
async def test_volumes_are_provided_after_a_reboot_without_a_master(tmp_path: Path, isolation: str) -> None:
    marks = tmp_path / "marks"
    script = 'cat "$VOLUME_OPEN/text" "$VOLUME_HIDDEN/word" >>"$VOLUME_MARKS/marks"; exec sleep 1000'
    async with serving() as master:
        given = settings(
            master, tmp_path, runtime=isolation, stop_pods_on_exit=False, master_wait_seconds=0.1
        )
        async with running(given) as agent:
            await master.client.create(config(core.ConfigMap, text="one"))
            await master.client.create(config(core.Secret, word=b"sesame"))
            made = with_volumes("p", script)
            made.spec.volumes.add(name="marks").volumeSource.hostPath.path = str(tmp_path)
            made.spec.containers[0].volumeMounts.add(name="marks", mountPath="/marks")
            await master.client.create(made)
            await until(lambda: marks.exists() and marks.read_text() == "onesesame")
            # The program may print before the node has stored the pod.
            await seen(master, "p", is_running)
            await agent.parts.store.flush()
        await rebooted(given.data_dir)
    async with running(replace(given, stop_pods_on_exit=True)):
        await until(marks.read_text, lambda found: found == "onesesame" * 2)


@needs_root
async def test_host_to_container_propagation(master: Master, tmp_path: Path) -> None:
    shared = tmp_path / "shared"
    (shared / "later").mkdir(parents=True)
    with contextlib.ExitStack() as mounted:
        syscalls.mount(str(shared), str(shared), "", syscalls.MS_BIND)
        mounted.callback(syscalls.unmount, str(shared))
        syscalls.mount("", str(shared), "", _MS_SHARED)
        async with running(settings(master, tmp_path, runtime="namespaces")):
            script = "until [ -e /follows/later/file ]; do sleep 0.01; done; ls /stays/later"
            made = pod("p", ["sh", "-c", script], "Never")
            made.spec.volumes.add(name="v").volumeSource.hostPath.path = str(shared)
            mounts = made.spec.containers[0].volumeMounts
            mounts.add(name="v", mountPath="/follows", mountPropagation="HostToContainer", readOnly=True)
            mounts.add(name="v", mountPath="/stays")
            await master.client.create(made)
            await seen(master, "p", is_running)
            syscalls.mount("later", str(shared / "later"), "tmpfs")
            mounted.callback(syscalls.unmount, str(shared / "later"))
            (shared / "later" / "file").touch()
            await seen(master, "p", lambda p: p.status.phase == "Succeeded")
            assert [line async for line in master.client.logs("default", "p")] == []


async def test_a_pod_that_waits_for_its_volumes_can_be_deleted(master: Master, tmp_path: Path) -> None:
    given = settings(master, tmp_path)
    async with running(given) as agent:
        await master.client.create(with_volumes("p", "true"))
        await until(agent.pods)
        await seen(master, "p", lambda p: len(p.status.containerStatuses) > 0)
        await deleted(master, "p")
        # A missing hostPath is waited for.
        waits = pod("q", ["cat", "$(VOLUME_HERE)"], "Never")
        source = waits.spec.volumes.add(name="here").volumeSource.hostPath
        source.path, source.type = str(tmp_path / "here"), "File"
        waits.spec.containers[0].volumeMounts.add(name="here", mountPath="/here")
        await master.client.create(waits)
        await seen(master, "q", lambda p: len(p.status.containerStatuses) > 0)
        (tmp_path / "here").write_text("found")
        await seen(master, "q", lambda p: p.status.phase == "Succeeded")
    assert os.path.exists(tmp_path / "here")
