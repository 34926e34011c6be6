"""`orchestra get` as a process: it answers without asyncio and grpc, and falls back to them."""

import asyncio
import socket
import subprocess
import sys

import pytest

from tests.integration.shell import Shell

POD = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec: {containers: [{name: web, command: [date]}]}\n"
# What a short read does without. Importing them takes longer than the read.
HEAVY = (
    "asyncio",
    "dataclasses",
    "difflib",
    "grpc",
    "logging",
    "orchestra.client.client",
    "orchestra.objects.codec",
    "orchestra.objects.printers.description",
    "orchestra.objects.validation",
    "orchestra.pb.api_v1_pb2",
    "ssl",
    "tempfile",
    "yaml",
)
_MAIN = "import sys; from orchestra.cli.main import main; code = main(); "


async def orchestra(*words: str, then: str = "") -> tuple[int, str, str]:
    """Runs a line in a process of its own. then: Python to run at its end."""
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", f"{_MAIN}{then}\nsys.exit(code)", *words,
        stdout=subprocess.PIPE, stderr=subprocess.PIPE,
    )  # fmt: skip
    out, err = await process.communicate()
    return process.returncode or 0, out.decode(), err.decode()


@pytest.mark.parametrize(
    "line", ["get pods", "get pod web", "get po/web svc/none --ignore-not-found=false", "get all"]
)
async def test_get_prints_the_same_as_with_the_client(shell: Shell, line: str) -> None:
    await shell.good(f"apply -f {shell.file('pod.yaml', POD)}")
    expected = await shell(f"{line} -o yaml")
    assert "name: web" in expected[1]
    assert await orchestra(*f"{line} -o yaml".split(), "--server", shell.master.address) == expected


@pytest.mark.parametrize("line", ["describe pod/web", "describe pod we", "describe pod none", "events"])
async def test_describe_and_events_print_the_same(shell: Shell, line: str) -> None:
    await shell.good(f"apply -f {shell.file('pod.yaml', POD)}")
    expected = await shell(line)
    assert await orchestra(*line.split(), "--server", shell.master.address) == expected


async def test_short_read_imports_few_modules(shell: Shell) -> None:
    await shell.good(f"apply -f {shell.file('pod.yaml', POD)}")
    then = "print(*sys.modules, file=sys.stderr)"
    code, out, modules = await orchestra("get", "pods", "--server", shell.master.address, then=then)
    assert (code, out.count("web")) == (0, 1)
    assert "orchestra.client.blocking" in modules.split()
    assert set(HEAVY) & set(modules.split()) == set()


@pytest.mark.parametrize("line", ["compose -p shop ps --all", "compose ls --all"])
async def test_listing_a_compose_project_needs_no_asyncio(shell: Shell, line: str) -> None:
    await shell.good("create namespace shop")
    await shell.good(f"apply -n shop -f {shell.file('pod.yaml', POD)}")
    await shell.good("label -n shop pod web orchestra.dev/compose-project=shop")
    then = "print('asyncio' in sys.modules, file=sys.stderr)"
    found = await orchestra(*line.split(), "--server", shell.master.address, then=then)
    assert found == (0, await shell.good(line), "False\n")


async def test_second_master_is_asked_when_the_first_refuses(shell: Shell) -> None:
    await shell.good(f"apply -f {shell.file('pod.yaml', POD)}")
    with socket.create_server(("127.0.0.1", 0)) as server:
        refusing = f"127.0.0.1:{server.getsockname()[1]}"
    code, out, err = await orchestra(
        "get", "pods", "-o", "name", "--server", f"{refusing},{shell.master.address}"
    )
    assert (code, out, err) == (0, "pod/web\n", "")
    code, out, err = await orchestra("get", "pods", "--server", refusing)
    assert (code, out) == (1, "")
    assert err == f"error: cannot reach the master at {refusing}: is it running?\n"
