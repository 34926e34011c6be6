"""Pods find the kubelet's folder at /var/lib/kubelet, with the volumes of the node's other pods."""

import os
from pathlib import Path

from orchestra.pb import core
from orchestra_agent.node.kubelet_root import KubeletRoot, prepare_kubelet_root
from orchestra_agent.node.tree_removal import mounts_below, remove_tree
from orchestra_agent.runtime.spawner.linux import syscalls
from tests.integration.test_agent import deleted, is_running, master, pod, running, said, seen, settings
from tests.needs import needs_root
from tests.waiting import until

__all__ = ["master"]


def with_notes(name):
    """A pod that writes its name into an emptyDir on disk, and into one in memory."""
    script = f"for v in disk memory; do echo {name}-$v >/$v/note; done; echo written; exec sleep 1000"
    made = pod(name, ["sh", "-c", script])
    made.spec.volumes.add(name="disk").volumeSource.emptyDir.SetInParent()
    made.spec.volumes.add(name="memory").volumeSource.emptyDir.medium = "Memory"
    for volume in made.spec.volumes:
        made.spec.containers[0].volumeMounts.add(name=volume.name, mountPath=f"/{volume.name}")
    return made


def with_kubelet_folder(name, script, propagation):
    made = pod(name, ["sh", "-c", script])
    made.spec.volumes.add(name="kubelet").volumeSource.hostPath.CopyFrom(
        core.HostPathVolumeSource(path="/var/lib/kubelet", type="Directory")
    )
    container = made.spec.containers[0]
    container.volumeMounts.add(name="kubelet", mountPath="/k", mountPropagation=propagation)
    container.securityContext.privileged = propagation == "Bidirectional"
    return made


async def start_with_notes(master, name):
    await master.client.create(with_notes(name))
    started = await seen(master, name, is_running)
    await said(master, name, b"written")
    return started


@needs_root
async def test_a_backup_tool_reads_the_volumes_of_earlier_and_later_pods(master, tmp_path):
    given = settings(master, tmp_path, runtime="namespaces")
    async with running(given):
        earlier = await start_with_notes(master, "earlier")
        assert not mounts_below(given.data_dir), "a node without such a tool has views"

        notes = "/k/pods/*/volumes/kubernetes.io~empty-dir/*/note"
        script = f"cat {notes}; until cat {notes} | grep later-memory; do sleep 0.01; done; exec sleep 1000"
        await master.client.create(with_kubelet_folder("tool", script, "HostToContainer"))
        await seen(master, "tool", is_running)
        await said(master, "tool", b"earlier-disk\nearlier-memory\n")
        await start_with_notes(master, "later")
        await said(master, "tool", b"later-memory")

        await deleted(master, "earlier")
        assert not (given.data_dir / "kubelet/pods" / earlier.metadata.uid).exists()
    assert not mounts_below(given.data_dir)


@needs_root
async def test_a_drivers_mounts_reach_the_node_and_other_pods_do_not_see_them(master, tmp_path):
    folder = tmp_path / "elsewhere"
    given = settings(master, tmp_path, runtime="namespaces", kubelet_dir=folder)
    script = "mkdir /k/plugins/m; mount -t tmpfs m /k/plugins/m; echo data >/k/plugins/m/f; exec sleep 1000"
    async with running(given):
        await master.client.create(with_kubelet_folder("driver", script, "Bidirectional"))
        await until((folder / "plugins/m/f").exists)
        await deleted(master, "driver")
        assert (folder / "plugins/m/f").exists()

        await master.client.create(pod("other", ["sh", "-c", f"echo [$(ls {folder})]; exec sleep 1000"]))
        await seen(master, "other", is_running)
        await said(master, "other", b"[]")
    assert not mounts_below(folder)


@needs_root
def test_nothing_is_deleted_through_a_mount(tmp_path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data/file").touch()
    prepare_kubelet_root(tmp_path / "agent", None)
    root = KubeletRoot.of(tmp_path / "agent")
    point = root.path / "pods/uid/volumes/kubernetes.io~csi/pv/mount"
    point.mkdir(parents=True)
    syscalls.mount(str(tmp_path / "data"), str(point), flags=syscalls.MS_BIND)
    try:
        remove_tree(point)
        root.remove()
        assert os.listdir(point) == ["file"]
    finally:
        root.unmount_all()
    root.remove()
    assert not root.path.exists()
    assert (tmp_path / "data/file").exists()


@needs_root
def test_the_mounts_of_an_administrator_and_of_a_later_kubelet_stay(tmp_path):
    root = KubeletRoot(tmp_path / "kubelet")
    for folder in (root.path, tmp_path / "disk/pods/uid"):
        folder.mkdir(parents=True)
    syscalls.mount(str(tmp_path / "disk"), str(root.path), flags=syscalls.MS_BIND)
    try:
        root.unmount_all()
        assert mounts_below(root.path) == [str(root.path)]

        (root.path / "cpu_manager_state").touch()
        root.remove()
        syscalls.mount("volume", str(root.path / "pods/uid"), "tmpfs")
        root.unmount_all()
        assert len(mounts_below(root.path)) == 2
    finally:
        syscalls.unmount(str(root.path))


def test_the_folder_moves_with_its_flag_but_not_into_a_kubelets(tmp_path):
    data_dir = tmp_path / "agent"
    data_dir.mkdir()
    wanted = tmp_path / "kubelet"
    for given, expected in ((None, data_dir / "kubelet"), (wanted, wanted), (None, data_dir / "kubelet")):
        prepare_kubelet_root(data_dir, given)
        root = KubeletRoot.of(data_dir)
        assert root.on_node("/var/lib/kubelet/plugins") == expected / "plugins"
        assert (expected / "plugins_registry").is_dir()

    (wanted / "cpu_manager_state").touch()
    prepare_kubelet_root(data_dir, wanted)
    assert KubeletRoot.of(data_dir).path == data_dir / "kubelet"
    assert root.on_node("/var/lib/kubelet-other") == Path("/var/lib/kubelet-other")
