"""Unpacking archives of a container, which may be hostile."""

import io
import os
import resource
import tarfile
import tty
from pathlib import Path

import pytest

from orchestra.base.errors import OrchestraError, Reported
from orchestra.cli.pods.archives import unpack


def archive(*members: tuple[str, str]) -> io.BytesIO:
    """The unpacked entries by path: `-> target` for a link, the text of a file, / for a directory."""
    made = io.BytesIO()
    with tarfile.open(fileobj=made, mode="w") as tar:
        for name, what in members:
            member = tarfile.TarInfo(name)
            member.mode = 0o644
            if what.startswith("-> "):
                member.type, member.linkname = tarfile.SYMTYPE, what[3:]
            elif what.startswith("=> "):
                member.type, member.linkname = tarfile.LNKTYPE, what[3:]
            elif what == "/":
                member.type = tarfile.DIRTYPE
            else:
                member.size = len(what)
            tar.addfile(member, io.BytesIO(what.encode()))
    made.seek(0)
    return made


def unpacked(target: Path, *members: tuple[str, str]) -> list[str]:
    warnings: list[str] = []
    unpack(archive(*members), "d", target, warnings.append)
    return warnings


def test_names_are_relative_to_the_base(tmp_path: Path) -> None:
    target = tmp_path / "t"
    assert not unpacked(target, ("d", "/"), ("d/a", "1"), ("d/b", "=> d/a"), ("d/c", "-> a"))
    assert [(target / name).read_text() for name in "abc"] == ["1", "1", "1"]


@pytest.mark.parametrize("name", ["/etc/passwd", "d/../../x", "../x", "other", "dd"])
def test_names_outside_of_the_target_are_refused(tmp_path: Path, name: str) -> None:
    with pytest.raises(OrchestraError, match="refused"):
        unpacked(tmp_path / "t", ("d", "/"), (name, "bad"))
    assert [path.name for path in tmp_path.rglob("*")] == ["t"]


@pytest.mark.parametrize("link", ["/etc", "..", "../../x", "a/../../.."])
def test_links_out_of_the_target_are_skipped(tmp_path: Path, link: str) -> None:
    (warning,) = unpacked(tmp_path / "t", ("d", "/"), ("d/l", f"-> {link}"))
    assert "skipped" in warning
    assert not (tmp_path / "t" / "l").is_symlink()


def test_chained_links_cannot_leave_the_target(tmp_path: Path) -> None:
    members = [("d", "/"), ("d/a", "/"), ("d/a/b", "/"), ("d/a/b/up", "-> ../.."), ("d/a/b/out", "-> up/..")]
    target = tmp_path / "t"
    assert "skipped" in unpacked(target, *members)[0]
    # The first link leads out only once the second one exists.
    later = [("d", "/"), ("d/x", "-> y/.."), ("d/y", "-> ."), ("d/x/z", "bad")]
    with pytest.raises(OrchestraError, match="outside"):
        unpacked(tmp_path / "u", *later)
    assert not (tmp_path / "z").exists()


def test_users_own_links_and_their_targets_are_kept(tmp_path: Path) -> None:
    (tmp_path / "mine").write_text("kept")
    (tmp_path / "t").mkdir()
    (tmp_path / "t" / "a").symlink_to("../mine")
    with pytest.raises(Reported, match="leads out"):
        unpacked(tmp_path / "t", ("d", "/"), ("d/a", "new"))
    assert (tmp_path / "mine").read_text() == "kept"
    assert (tmp_path / "t" / "a").is_symlink()


def test_named_device_is_written_to() -> None:
    """A pseudo terminal serves as the device, since its other end can be read."""
    master, slave = os.openpty()
    tty.setraw(slave)
    device = Path(os.ttyname(slave))
    mode = device.stat().st_mode
    assert unpack(archive(("d", "text")), "d", device, pytest.fail) == 1
    assert os.read(master, 100) == b"text"
    assert device.stat().st_mode == mode
    os.close(slave)
    os.close(master)


def test_named_pipe_is_written_to(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    unpack(archive(("d", "text")), "d", tmp_path / "pipe", pytest.fail)
    assert os.read(reader, 100) == b"text"
    assert (tmp_path / "pipe").is_fifo()
    os.close(reader)


def test_named_link_is_followed(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("old, and longer")
    (tmp_path / "link").symlink_to("file")
    (tmp_path / "new").symlink_to("not-there-yet")
    for name in ("link", "new"):
        unpack(archive(("d", "text")), "d", tmp_path / name, pytest.fail)
        assert (tmp_path / name).is_symlink()
        assert (tmp_path / name).read_text() == "text"


def test_existing_special_files_are_kept(tmp_path: Path) -> None:
    target = tmp_path / "t"
    (target / "deep").mkdir(parents=True)
    os.mkfifo(target / "pipe")
    (tmp_path / "mine").mkdir()
    (target / "mine").symlink_to("../mine")
    (target / "deep" / "own").symlink_to("../../mine")
    with pytest.raises(Reported) as raised:
        unpacked(target, ("d", "/"), ("d/pipe", "1"), ("d/mine", "/"), ("d/mine/a", "2"), ("d/deep", "/"),
                 ("d/deep/own", "-> x"), ("d/z", "3"))  # fmt: skip
    assert raised.value.lines == [
        f"error: {target}/pipe: is a pipe: not replaced",
        f"error: {target}/mine: is a link that leads out of {target}: not replaced",
        f"error: {target}/deep/own: is a link that leads out of {target}: not replaced",
    ]
    assert (target / "pipe").is_fifo()
    assert list((tmp_path / "mine").iterdir()) == []
    assert (target / "z").read_text() == "3", "the rest is copied"


def test_second_copy_updates_the_folder(tmp_path: Path) -> None:
    """Links, files and directories replace each other. Hard links keep the old content."""
    target = tmp_path / "t"
    unpacked(target, ("d", "/"), ("d/a", "1"), ("d/b", "=> d/a"), ("d/c", "-> a"), ("d/e", "-> ."))
    unpacked(target, ("d", "/"), ("d/a", "2"), ("d/b", "3"), ("d/c", "4"), ("d/e", "/"), ("d/e/f", "5"))
    assert [(target / name).read_text() for name in ("a", "b", "c", "e/f")] == ["2", "3", "4", "5"]


def test_existing_folder_keeps_its_mode(tmp_path: Path) -> None:
    (tmp_path / "t").mkdir(mode=0o700)
    made = io.BytesIO()
    with tarfile.open(fileobj=made, mode="w") as tar:
        member = tarfile.TarInfo("d")
        member.type, member.mode = tarfile.DIRTYPE, 0o777
        tar.addfile(member)
    made.seek(0)
    unpack(made, "d", tmp_path / "t", pytest.fail)
    assert (tmp_path / "t").stat().st_mode & 0o777 == 0o700


def test_write_error_names_the_path(tmp_path: Path) -> None:
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (2, before[1]))
    try:
        with pytest.raises(OSError, match="File too large") as raised:
            unpack(archive(("d", "text")), "d", tmp_path / "a", pytest.fail)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert raised.value.filename == str(tmp_path / "a")
