"""Static pods: what a node runs because of the files in its own folder."""

import threading
from collections.abc import Mapping
from pathlib import Path

import pytest

from orchestra.hosts.local.addresses import free_port
from orchestra.pb import core
from orchestra_agent.pods.managers import static_pods
from tests.integration.api_master import Master, serving
from tests.integration.test_agent import is_running, main_of, running, said, seen, settings
from tests.integration.test_surviving import rebooted
from tests.waiting import until, until_read

MANIFEST = """
apiVersion: v1
kind: Pod
metadata: {{name: {name}, labels: {{app: {name}}}}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      command: [sh, -c, 'echo {word} >> "{marks}"; echo {word}; exec sleep 1000']
"""


def write(path: Path, text: str) -> None:
    """As an editor does: beside, then in place."""
    beside = path.with_name(f".{path.name}.swp")
    beside.write_text(text)
    beside.rename(path)


def words(marks: Path) -> list[str]:
    """What has been said there up to now."""
    return marks.read_text().split() if marks.exists() else []


async def gone(master: Master, uid: str) -> None:
    """Returns when no pod of the API has this uid."""
    await until(
        lambda: master.client.list("pods", "default"),
        lambda found: uid not in {p.metadata.uid for p in found.items},
    )


async def test_they_run_without_a_master_and_are_mirrored_by_one(tmp_path: Path) -> None:
    marks, folder = tmp_path / "marks", tmp_path / "manifests"
    folder.mkdir()
    write(folder / "web.yaml", MANIFEST.format(name="web", word="first", marks=marks))
    # No outgoing connection takes this port while nobody listens there; the agent's own could, dialling it.
    async with serving(port=free_port()) as master:
        port, store = master.port, master.store
        given = settings(master, tmp_path, manifest_dir=folder)
    async with running(given) as agent:
        await until(marks.exists)
        async with serving(store, port=port) as master:
            mirror = await seen(master, "web-n1", is_running)
            annotations = mirror.metadata.annotations
            assert annotations["kubernetes.io/config.source"] == "file"
            assert annotations["kubernetes.io/config.mirror"] == annotations["kubernetes.io/config.hash"]
            await said(master, "web-n1", b"first")

            # The mirror is deleted: the pod does not notice, and the mirror comes back.
            await master.client.delete("pods", "default", "web-n1")
            await gone(master, mirror.metadata.uid)
            again = await seen(master, "web-n1", is_running)
            assert again.metadata.uid != mirror.metadata.uid
            assert marks.read_text() == "first\n"

            # A file that is no pod is named, and harms nobody.
            write(
                folder / "bad.yaml", "kind: Pod\napiVersion: v1\nmetadata: {name: bad}\nspec: {containrs: []}"
            )
            write(folder / "other.yaml", MANIFEST.format(name="other", word="other", marks=marks))
            await seen(master, "other-n1", is_running)
            await until(lambda: words(marks), lambda found: found == ["first", "other"])
            found = await node_event(master)
            assert "bad.yaml:4" in found.message
            assert "containrs" in found.message

            # Another text is another pod; without its file it goes.
            write(folder / "web.yaml", MANIFEST.format(name="web", word="second", marks=marks))
            await until(lambda: words(marks), lambda found: found == ["first", "other", "second"])
            await seen(master, "web-n1", is_running)
            (folder / "other.yaml").unlink()
            await until(agent.pods, lambda found: found == ["default/web-n1"])
            await until(lambda: master.client.list("pods", "default"), lambda found: len(found.items) <= 1)


async def test_a_file_that_is_written_while_it_is_read_starts_its_pod_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    marks, folder = tmp_path / "marks", tmp_path / "manifests"
    folder.mkdir()
    file = folder / "web.yaml"
    file.touch()
    asked: list[str] = []
    read = static_pods.read_pods

    def late(paths: Mapping[Path, str], node: str) -> dict[Path, core.Pod | str]:
        asked.append(paths[file])
        file.write_text(MANIFEST.format(name="web", word="once", marks=marks))
        return read(paths, node)

    monkeypatch.setattr(static_pods, "read_pods", late)
    async with serving() as master, running(settings(master, tmp_path, manifest_dir=folder)):
        mirror = await seen(master, "web-n1", is_running)
        assert [mirror.metadata.annotations["kubernetes.io/config.hash"]] == asked[1:]
        await until(lambda: words(marks), lambda found: found == ["once"])


async def node_event(master: Master) -> core.Event:
    """What is said of the node's folder."""
    async with master.client.watch("events", "default") as watch:
        event = await until_read(watch, lambda event: event.obj.reason == "FailedStaticPod")
    assert event.obj.involvedObject.kind == "Node"
    return event.obj


async def test_a_restart_of_the_agent_changes_nothing_about_them(tmp_path: Path) -> None:
    marks, folder = tmp_path / "marks", tmp_path / "manifests"
    folder.mkdir()
    write(folder / "web.yaml", MANIFEST.format(name="web", word="once", marks=marks))
    async with serving() as master:
        given = settings(master, tmp_path, manifest_dir=folder, stop_pods_on_exit=False)
        async with running(given):
            mirror = await seen(master, "web-n1", is_running)
        # A file that is bad when the agent starts costs nothing that runs, nor what was of it before.
        good = (folder / "web.yaml").read_text()
        write(folder / "web.yaml", "half a fi")
        async with running(settings(master, tmp_path, manifest_dir=folder)) as agent:
            await until(agent.parts.session.synced.is_set)
            await said(master, "web-n1", b"\n")
            write(folder / "web.yaml", good)
            assert (await master.client.get("pods", "default", "web-n1")).metadata.uid == mirror.metadata.uid
        assert len(marks.read_text().split()) == 1


async def test_after_a_restart_of_the_machine_they_go_on_counting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    marks, folder = tmp_path / "marks", tmp_path / "manifests"
    folder.mkdir()
    write(folder / "web.yaml", MANIFEST.format(name="web", word="up", marks=marks))
    async with serving() as master:
        given = settings(master, tmp_path, manifest_dir=folder, stop_pods_on_exit=False)
        async with running(given) as agent:
            await seen(master, "web-n1", is_running)
            await until(lambda: words(marks), lambda found: found == ["up"])
            await agent.parts.store.flush()
        await rebooted(given.data_dir)
        # What is known already is not read again.
        monkeypatch.setattr(static_pods, "read_pods", lambda *_: pytest.fail("read again"))
        async with running(settings(master, tmp_path, manifest_dir=folder)):
            await seen(master, "web-n1", lambda p: is_running(p) and main_of(p).restartCount == 1)
            await until(lambda: words(marks), lambda found: found == ["up", "up"])


async def test_an_error_is_recorded_once_and_in_the_thread_of_the_event_loop(tmp_path):
    not_a_folder = tmp_path / "manifests"
    not_a_folder.touch()
    recorded = []

    def record(event):
        recorded.append((event.reason, threading.current_thread()))

    manager = static_pods.StaticPodManager(not_a_folder, "n1", [], None, None, record)
    await manager.sync()
    await manager.sync()
    assert recorded == [("FailedStaticPod", threading.current_thread())]
