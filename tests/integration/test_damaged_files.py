"""An agent starts whatever a loss of power has made of its files, and says what it passes over."""

import os
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from orchestra.pb import core
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.runtime.launcher import SpawnerFiles
from tests.integration.api_master import Master, serving
from tests.integration.test_agent import main_of, pod, running, seen, settings
from tests.variants import exhaustive_except
from tests.waiting import until, until_read


@pytest.fixture
async def master() -> AsyncIterator[Master]:
    async with serving() as found:
        yield found


def _directory(path: Path) -> None:
    path.unlink()
    (path / "inside").mkdir(parents=True)


def _fill(byte: bytes) -> Callable[[Path], object]:
    return lambda path: path.write_bytes(byte * max(100, path.stat().st_size))


DAMAGES: dict[str, Callable[[Path], object]] = {
    "zeros": _fill(b"\0"),
    "garbage": _fill(b"\xa7"),
    "half": lambda path: os.truncate(path, path.stat().st_size // 2),
    "empty": lambda path: os.truncate(path, 0),
    "directory": _directory,
    "another user's": lambda path: os.chown(path, 65534, 65534) if os.geteuid() == 0 else path.chmod(0),
}


def _files(data_dir: Path) -> list[Path]:
    """What the agent has written for itself, and can write again. That excludes containers' logs."""
    return [
        path
        for path in sorted(data_dir.rglob("*"))
        if path.is_file() and path.relative_to(data_dir).parts[0] not in ("pods", "deleted-pods", "manifests")
    ]


@pytest.mark.parametrize("damage", exhaustive_except(["half"], DAMAGES))
async def test_each_file_may_be_damaged(master: Master, tmp_path: Path, damage: str) -> None:
    given = settings(master, tmp_path)
    config = core.ConfigMap(data={"greeting": "hello"})
    config.metadata.name, config.metadata.namespace = "conf", "default"
    await master.client.create(config)
    wanted = pod("stays", ["sh", "-c", "echo $greeting; exec sleep 1000"])
    wanted.spec.containers[0].envFrom.add().configMapRef.localObjectReference.name = "conf"
    async with running(given):
        await master.client.create(wanted)
        uid = (await seen(master, "stays", lambda found: main_of(found).started)).metadata.uid
        kept = given.data_dir / "kept"
        await until(lambda: (kept / f"pod-{uid}").exists() and (kept / "configs").exists())
    tag, files = SpawnerFiles(given.data_dir).node_tag(), _files(given.data_dir)
    names = {str(path.relative_to(given.data_dir)) for path in files}
    assert names >= {
        "kept/address", "kept/boot", "kept/configs", f"kept/pod-{uid}", "kept/routes",
        "spawner.log", "spawner.tag", "spawner.tag.copy",
    }  # fmt: skip
    for restarts, path in enumerate(files, 1):
        DAMAGES[damage](path)
        async with running(given):
            # The pod is the same, whichever process remembers it, and it has what it refers to.
            found = await seen(master, "stays", lambda pod, n=restarts: main_of(pod).restartCount >= n)
            assert found.metadata.uid == uid
            await until(path.is_file)
        assert SpawnerFiles(given.data_dir).node_tag() == tag


@pytest.mark.parametrize(
    "name",
    exhaustive_except(
        ["kept", "pods", "spawner.sock"],
        ["kept", "pods", "deleted-pods", "spawner", "layer-trial", "spawner.sock"],
    ),
)
async def test_something_else_may_be_in_the_place_of_a_directory(
    master: Master, tmp_path: Path, name: str
) -> None:
    given = settings(master, tmp_path)
    given.data_dir.mkdir()
    path = given.data_dir / name
    path.mkdir() if name == "spawner.sock" else path.write_text("a file")
    async with running(given):
        await master.client.create(pod("new", ["sleep", "1000"]))
        await seen(master, "new", lambda found: main_of(found).started)
        async with master.client.watch("events", "default") as watch:
            event = await until_read(watch, lambda event: event.obj.reason == "DamagedFile")
        assert str(path) in event.obj.message
        assert event.obj.involvedObject.kind == "Node"
    aside = given.data_dir / f"{name}.damaged"
    assert aside.exists()
    remove_tree(aside) if aside.is_dir() else aside.unlink()
