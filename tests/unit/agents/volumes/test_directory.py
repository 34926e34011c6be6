"""A pod's directories: subPaths in volumes, and removal."""

import os
from pathlib import Path

import pytest

from orchestra.pb import core
from orchestra_agent.volumes.directory import PodDirectory, remove_orphaned_directories
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.files.subpath import read_subpath
from orchestra_agent.volumes.mounts import hidden_volume_warnings, mounts_of
from orchestra_agent.volumes.sources.empty_dir import provide_empty_dir


def pod(sub_path: str = "") -> core.Pod:
    found = core.Pod()
    found.metadata.namespace, found.metadata.name, found.metadata.uid = "default", "web", "u1"
    found.spec.volumes.add(name="data").volumeSource.emptyDir.SetInParent()
    container = found.spec.containers.add(name="main")
    container.volumeMounts.add(name="data", mountPath="/data", subPath=sub_path)
    return found


@pytest.fixture
def place(tmp_path: Path) -> PodDirectory:
    found = PodDirectory.of(tmp_path, pod())
    found.make(pod())
    provide_empty_dir(core.EmptyDirVolumeSource(), found.volume("data"))
    return found


def test_a_directory_deeper_than_python_recurses_is_removed(place: PodDirectory) -> None:
    fd = os.open(place.volume("data"), os.O_PATH)
    for _ in range(1500):
        os.mkdir("d", dir_fd=fd)
        inner = os.open("d", os.O_PATH, dir_fd=fd)
        os.close(fd)
        fd = inner
    os.close(os.open("file", os.O_CREAT | os.O_WRONLY, dir_fd=fd))
    os.close(fd)
    place.remove()
    assert not place.path.exists()


def test_read_only_directories_are_removed(place: PodDirectory) -> None:
    inner = place.volume("data") / "modules" / "inner"
    inner.mkdir(parents=True)
    (inner / "file").write_text("x")
    inner.chmod(0o555)
    inner.parent.chmod(0o555)
    place.remove()
    assert not place.path.exists()


def test_removing_follows_no_symlink(place: PodDirectory, tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "kept").write_text("x")
    (place.volume("data") / "link").symlink_to(outside)
    remove_orphaned_directories(tmp_path, set)
    assert not place.path.exists()
    assert (outside / "kept").exists()


def test_removing_a_missing_directory_is_no_error(tmp_path: Path) -> None:
    remove_orphaned_directories(tmp_path / "none", set)


def test_the_directory_of_a_pod_added_meanwhile_stays(place: PodDirectory, tmp_path: Path) -> None:
    coming = tmp_path / "pods" / "default_static_uid2"

    def uids() -> set[str]:
        coming.mkdir()
        return set()

    remove_orphaned_directories(tmp_path, uids)
    assert coming.exists()
    assert not place.path.exists()


def test_a_sub_path_is_made_in_the_volume(place: PodDirectory) -> None:
    (place.volume("data") / "real").mkdir()
    (place.volume("data") / "alias").symlink_to("real")
    found = pod("alias/a/b")
    (mount,) = mounts_of(found, found.spec.containers[0], place, {})
    assert Path(mount.source).is_dir()
    assert (place.volume("data") / "real" / "a" / "b").is_dir()


def test_a_sub_path_is_never_made_outside_the_volume(place: PodDirectory, tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.mkdir()
    (place.volume("data") / "link").symlink_to(outside)
    found = pod("link/made")
    with pytest.raises(VolumeFailure, match="leads out of the volume"):
        mounts_of(found, found.spec.containers[0], place, {})
    assert not (outside / "made").exists()


@pytest.mark.parametrize("target", ["..", "../../volumes", "/", "link"])
def test_symlinks_that_lead_out_are_not_followed(place: PodDirectory, target: str) -> None:
    (place.volume("data") / "link").symlink_to(target)
    found = pod("link/made")
    with pytest.raises(VolumeFailure, match="leads out of the volume"):
        mounts_of(found, found.spec.containers[0], place, {})


@pytest.mark.parametrize("spawner_root", ["", "/proc/self/root"])
@pytest.mark.parametrize("target", ["../", "/bin", "/bin/sh", "/bin/missing"])
def test_a_sub_path_that_is_a_symlink_must_stay_inside(
    place: PodDirectory, target: str, spawner_root: str
) -> None:
    (place.volume("data") / "link").symlink_to(target)
    (place.volume("data") / "real").mkdir()
    (place.volume("data") / "alias").symlink_to("real")
    inside = pod("alias")
    assert mounts_of(inside, inside.spec.containers[0], place, {}, spawner_root)
    outside = pod("link")
    with pytest.raises(VolumeFailure, match="subPath link leads out of the volume"):
        mounts_of(outside, outside.spec.containers[0], place, {}, spawner_root)


def test_a_sub_path_gets_the_mode_of_its_volume(place: PodDirectory) -> None:
    found = pod("a/b")
    mounts_of(found, found.spec.containers[0], place, {})
    for part in ("a", "a/b"):
        assert (place.volume("data") / part).stat().st_mode & 0o777 == 0o777


def test_a_file_is_read_only_from_inside_the_volume(place: PodDirectory, tmp_path: Path) -> None:
    (tmp_path / "outside").write_text("secret")
    root = place.volume("data")
    (root / "file").write_text("text")
    (root / "alias").symlink_to("file")
    (root / "link").symlink_to(tmp_path / "outside")
    os.mkfifo(root / "pipe")
    assert read_subpath(str(root), "alias", 4) == b"text"
    for name, why in (("link", "leads out"), ("pipe", "is not a file"), (".", "is not a file")):
        with pytest.raises(VolumeFailure, match=why):
            read_subpath(str(root), name, 100)
    with pytest.raises(VolumeFailure, match="larger than 3 bytes"):
        read_subpath(str(root), "file", 3)
    with pytest.raises(FileNotFoundError):
        read_subpath(str(root), "none", 100)


def test_sub_path_expr_needs_existing_variables(place: PodDirectory) -> None:
    found = pod()
    found.spec.containers[0].volumeMounts[0].subPathExpr = "$(NAME)/x"
    (mount,) = mounts_of(found, found.spec.containers[0], place, {"NAME": "web"})
    assert mount.source == str(place.volume("data") / "web" / "x")
    with pytest.raises(VolumeFailure, match="there is no variable NAME"):
        mounts_of(found, found.spec.containers[0], place, {})
    with pytest.raises(VolumeFailure, match="leads out"):
        mounts_of(found, found.spec.containers[0], place, {"NAME": "/etc"})


@pytest.mark.parametrize(
    ("mode", "in_image", "is_recursive"),
    [("", True, False), ("Disabled", True, False), ("IfPossible", True, True), ("Disabled", False, True)],
)
def test_only_an_image_has_to_ask_for_recursive_read_only(
    place: PodDirectory, mode: str, in_image: bool, is_recursive: bool
) -> None:
    found = pod()
    found.spec.containers[0].volumeMounts[0].recursiveReadOnly = mode
    (mount,) = mounts_of(found, found.spec.containers[0], place, {}, in_image=in_image)
    assert mount.is_recursive == is_recursive


@pytest.mark.parametrize(
    ("option", "why"), [("sync", "use nodev, noexec or nosuid"), ("noexec", "no namespaces")]
)
def test_a_mount_option_that_cannot_act_is_refused(place: PodDirectory, option: str, why: str) -> None:
    found = pod()
    found.spec.containers[0].volumeMounts[0].bindMountOptions.append(option)
    with pytest.raises(VolumeFailure, match=why):
        mounts_of(found, found.spec.containers[0], place, {})


@pytest.mark.parametrize(
    ("mounts", "is_covered"),
    [
        ({"/data/": "claim"}, True),
        ({"/data/db": "claim"}, False),
        ({"/data": "scratch"}, False),
        ({"/data": "claim", "/data/db/": "scratch"}, False),
        ({"/dat": "claim"}, False),
    ],
)
def test_a_volume_of_the_image_in_a_claim_is_warned_of(mounts, is_covered):
    found = core.Pod()
    found.spec.volumes.add(name="claim").volumeSource.persistentVolumeClaim.claimName = "c"
    container = found.spec.containers.add()
    for path, name in mounts.items():
        container.volumeMounts.add(name=name, mountPath=path)
    warnings = list(hidden_volume_warnings(found, container, ["/data/db/"]))
    assert [each.endswith("mount the volume at /data/db") for each in warnings] == [True] * is_covered


def test_an_interrupted_removal_is_completed(place: PodDirectory) -> None:
    # The removal moves inner directories to the top, under the names .0, .1 and so on.
    (place.path / ".0/inner").mkdir(parents=True)
    (place.path / ".0/inner/file").touch()
    for name in ("volumes/data", "volumes", "logs/main", "logs", "root"):
        (place.path / name).rmdir()
    place.remove()
    assert not place.path.exists()
