"""Logs lie where shippers look, and an agent removes only its own."""

import os
import time

import pytest

from orchestra.pb import core, meta
from orchestra_agent.volumes.directory import PodDirectory


def started(tmp_path, uid: str, name: str = "web") -> PodDirectory:
    metadata = meta.ObjectMeta(name=name, namespace="default", uid=uid)
    pod = core.Pod(metadata=metadata, spec=core.PodSpec(containers=[core.Container(name="c")]))
    directory = PodDirectory.of(tmp_path / "data", pod)
    directory.make(pod, logs_in=tmp_path / "log")
    directory.log("c", 1).write_text(uid)
    directory.link_log_for_shippers("c", 1, uid)
    return directory


def test_only_the_pods_own_files_are_removed(tmp_path):
    first = started(tmp_path, "a")
    started(tmp_path, "b")
    assert (tmp_path / "log/pods/default_web_a/c/0.log").read_text() == "a"
    first.remove()
    assert os.listdir(tmp_path / "log/pods") == ["default_web_b"]
    assert [link.read_text() for link in (tmp_path / "log/containers").iterdir()] == ["b"]


def test_the_longest_name_fits_and_logs_count_for_the_pod(tmp_path):
    directory = started(tmp_path, "a", "x" * 253)
    assert [link.read_text() for link in (tmp_path / "log/containers").iterdir()] == ["a"]
    before = directory.disk_use().files
    directory.log("c", 2).touch()
    assert directory.disk_use().files == before + 1


def test_logs_stay_with_the_pod_if_the_folder_cannot_be_made(tmp_path):
    (tmp_path / "log").touch()
    directory = started(tmp_path, "a")
    assert (directory.path / "logs/c/1.log").read_text() == "a"


def test_hard_links_count_once_towards_disk_use(tmp_path):
    directory = PodDirectory(tmp_path)
    (tmp_path / "file").write_bytes(b"x" * 100_000)
    before = directory.disk_use()
    (tmp_path / "link").hardlink_to(tmp_path / "file")
    assert directory.disk_use() == before


@pytest.mark.parametrize("is_published", [True, False])
@pytest.mark.parametrize("written_at", [0, 2**32], ids=["long ago", "in the future"])
def test_a_restart_keeps_only_the_previous_log_and_recent_ones(tmp_path, is_published, written_at):
    if not is_published:
        (tmp_path / "log").touch()
    directory = started(tmp_path, "a")
    logs = {run: directory.log("c", run) for run in range(1, 13)}
    for file in (*logs.values(), logs[2].with_suffix(".log.1"), logs[11].with_suffix(".log.1")):
        file.touch()
        os.utime(file, (written_at, written_at))
    os.utime(logs[9], (time.time(), time.time()))
    directory.remove_runs_before("c", 12)
    assert set(logs[1].parent.iterdir()) == {logs[9], logs[11], logs[11].with_suffix(".log.1"), logs[12]}
    if is_published:
        assert os.listdir(tmp_path / "log/containers") == []


def test_a_restart_removes_only_the_containers_own_earlier_layers(tmp_path):
    directory = started(tmp_path, "a")
    for name in ("c.1", "c.9", "c.10", "c.kept", "c-2.1"):
        (directory.scratch / name / "upper").mkdir(parents=True)
    directory.remove_runs_before("c", 10)
    assert set(os.listdir(directory.scratch)) == {"c.10", "c.kept", "c-2.1"}
