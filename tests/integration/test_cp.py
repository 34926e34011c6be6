"""`orchestra cp` to and from a container, and `orchestra exec` as a process."""

import asyncio
import io
import os
import signal
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from orchestra.cli.main import run as orchestra
from tests.integration.clusters import cluster_of
from tests.integration.test_pod_streams import run
from tests.integration.test_short_reads import orchestra as process
from tests.needs import needs_root
from tests.waiting import DEADLINE_SECONDS

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def server() -> AsyncIterator[str]:
    async with cluster_of(1) as (cluster, client):
        volumes = {"volumeMounts": [{"name": "v", "mountPath": "/srv/in"}]}
        await run(
            client, "box", ["sleep", "infinity"], pod={"volumes": [{"name": "v", "emptyDir": {}}]}, **volumes
        )
        yield cluster.server


async def cp(server: str, *words: str) -> tuple[int, str]:
    out, err = io.StringIO(), io.StringIO()
    async with asyncio.timeout(DEADLINE_SECONDS):
        code = await orchestra(["cp", "--server", server, *words], out=out, err=err)
    return code, err.getvalue()


def made(folder: Path) -> Path:
    """A directory with links, modes, holes and unusual names."""
    tree = folder / "a tree"
    (tree / "with spaces" / "deep").mkdir(parents=True)
    (tree / "with spaces" / "a file").write_bytes(os.urandom(700_000))
    (tree / "with spaces" / "deep" / "-rf").write_text("no option")
    (tree / "link").symlink_to("with spaces/a file")
    (tree / "ünï").write_text("code")
    (tree / "run").write_text("#!/bin/sh\n")
    (tree / "run").chmod(0o750)
    with (tree / "sparse").open("wb") as file:
        file.truncate(20_000_000)
        file.seek(10_000_000)
        file.write(b"in the middle")
    return tree


def content(tree: Path) -> dict[str, object]:
    found: dict[str, object] = {}
    for path in sorted(tree.rglob("*")):
        name = str(path.relative_to(tree))
        found[name] = (
            os.readlink(path)
            if path.is_symlink()
            else (path.stat().st_mode & 0o777, None if path.is_dir() else path.read_bytes())
        )
    return found


@needs_root
async def test_directory_is_the_same_after_a_round_trip(server: str, tmp_path: Path) -> None:
    tree = made(tmp_path)
    assert await cp(server, str(tree), "box:/srv/in") == (0, "")
    (tmp_path / "back").mkdir()
    assert await cp(server, "default/box:/srv/in/a tree", str(tmp_path / "back")) == (0, "")
    back = tmp_path / "back" / "a tree"
    assert content(back) == content(tree)
    assert (back / "sparse").stat().st_blocks * 512 < 1_000_000, "holes stay holes"


@needs_root
async def test_file_is_copied_to_another_name(server: str, tmp_path: Path) -> None:
    (tmp_path / "one").write_text("1")
    assert await cp(server, str(tmp_path / "one"), "box:/srv/in/two") == (0, "")
    assert await cp(server, "box:/srv/in/two", str(tmp_path / "three")) == (0, "")
    assert (tmp_path / "three").read_text() == "1"


async def test_link_on_the_command_line_is_followed(server: str, tmp_path: Path) -> None:
    """All files in the volume of a ConfigMap are links."""
    assert await cp(server, "box:/proc/self/exe", str(tmp_path / "program")) == (0, "")
    assert (tmp_path / "program").read_bytes()[:4] == b"\x7fELF"


async def test_errors_of_copies(server: str, tmp_path: Path) -> None:
    (tmp_path / "one").write_text("1")
    for words, said in (
        ((str(tmp_path / "no"), "box:/srv/in"), "doesn't exist"),
        (("box:/srv/in/no", str(tmp_path)), "No such file"),
        ((str(tmp_path / "one"), "box:/no/such/place"), "/no/such"),
        ((str(tmp_path / "one"), "nobody:/tmp/x"), 'pods "nobody" not found'),
        (("box:/srv/in", str(tmp_path / "no" / "place")), "is not a local directory"),
    ):
        code, error = await cp(server, *words)
        assert (code, said in error) == (1, True), error
    assert (await cp(server, "one", "two"))[0] == 2


@needs_root
async def test_existing_links_and_pipes_are_written_to(server: str, tmp_path: Path) -> None:
    async def inside(script: str) -> str:
        out = io.StringIO()
        async with asyncio.timeout(DEADLINE_SECONDS):
            assert (
                await orchestra(["exec", "--server", server, "box", "--", "sh", "-c", script], out=out) == 0
            )
        return out.getvalue()

    await inside("cd /srv/in && mkfifo pipe && echo old > file && ln -s file link")
    (tmp_path / "one").write_text("1")
    reading = asyncio.ensure_future(inside("cat /srv/in/pipe"))
    assert await cp(server, str(tmp_path / "one"), "box:/srv/in/pipe") == (0, "")
    assert await reading == "1"
    assert await cp(server, str(tmp_path / "one"), "box:/srv/in/link") == (0, "")
    assert await inside("cd /srv/in && test -p pipe && test -L link && cat file") == "1"
    code, said = await cp(server, str(tmp_path), "box:/srv/in/pipe")
    assert (code, "is not a directory in the container" in said) == (1, True), said

    (tmp_path / "link").symlink_to("one")
    (tmp_path / "nowhere").symlink_to("gone")
    assert await cp(server, str(tmp_path / "link"), "box:/srv/in/named") == (0, "")
    assert await inside("cd /srv/in && test ! -L named && cat named") == "1"
    assert "is a link to gone" in (await cp(server, str(tmp_path / "nowhere"), "box:/srv/in"))[1]

    os.mkfifo(tmp_path / "pipe")
    sending = asyncio.ensure_future(cp(server, str(tmp_path / "pipe"), "box:/srv/in/streamed"))
    await asyncio.to_thread((tmp_path / "pipe").write_text, "2")
    assert await sending == (0, "")
    assert await inside("cat /srv/in/streamed") == "2"
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    assert await cp(server, "box:/srv/in/link", str(tmp_path / "pipe")) == (0, "")
    assert os.read(reader, 10) == b"1"
    os.close(reader)


@needs_root
async def test_blocked_copy_can_be_interrupted(server: str, tmp_path: Path) -> None:
    (tmp_path / "large").write_bytes(bytes(1_000_000))
    assert await cp(server, str(tmp_path / "large"), "box:/srv/in/large") == (0, "")
    os.mkfifo(tmp_path / "pipe")
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    written = asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.add_reader(reader, written.set)
    line = ["cp", "--server", server, "box:/srv/in/large", str(tmp_path / "pipe")]
    process = await asyncio.create_subprocess_exec(sys.executable, "-m", "orchestra.cli.main", *line)
    async with asyncio.timeout(DEADLINE_SECONDS):
        await written.wait()
        loop.remove_reader(reader)
        process.send_signal(signal.SIGINT)
        assert await process.wait() == 130
    os.close(reader)


async def test_exec_runs_once_and_without_an_event_loop(server: str) -> None:
    script = "echo ran >>/srv/in/runs; cat /srv/in/runs; echo wrong >&2; exit 3"
    then = "assert 'asyncio' not in sys.modules"
    assert await process("exec", "-s", server, "box", "--", "sh", "-c", script, then=then) == (
        3, "ran\n", "wrong\ncommand terminated with exit code 3\n",
    )  # fmt: skip


@pytest.mark.parametrize("line", ["box -- nothing", "nobox -- true", "box -c none -- true"])
async def test_exec_fails_alike_with_and_without_an_event_loop(server: str, line: str) -> None:
    words, err = ["exec", "-s", server, *line.split()], io.StringIO()
    assert await orchestra(words, err=err) == 1
    assert await process(*words) == (1, "", err.getvalue())
