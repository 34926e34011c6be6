"""Containers of an agent without root, in a user namespace."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.needs import needs_root

ROOT = Path(__file__).parents[2]
NO_NODE = 65534

# Runs containers through LocalRuntime. It imports the standard library alone, which every user can read.
PROGRAM = """
import asyncio, os, sys
from pathlib import Path

from orchestra_agent.runtime.contract import ContainerSpec, RuntimeFailure, SandboxSpec, Security, VolumeMount
from orchestra_agent.runtime.launcher import clear_leftovers
from orchestra_agent.runtime.local import LocalRuntime

SCRIPT = '''
test "$(id -u)" = 0 && echo root inside
touch /usr/file 2>/dev/null || echo the node is read-only
echo x > /tmp/file && echo /tmp is private
echo x > /data/file && echo the volume is written
cat /memory/file
ps ax | grep -c "[o]rchestra-spawn"
test -d "$PROGRAMS/orchestra_agent" && echo programs below /tmp are there
test -e "$PROGRAMS/data/spawner.tag" || echo the data of the agent is not
hostname
cat /etc/hosts
unshare -m true 2>/dev/null || echo restricted
grep NoNewPrivs /proc/self/status
'''


async def main(directory: Path) -> None:
    runtime = await LocalRuntime.open(directory, "namespaces")
    await runtime.recover()
    volume, memory, log = directory / "volume", directory / "memory", directory / "log"
    volume.mkdir()
    memory.mkdir()
    (directory / "root").mkdir()
    await runtime.open_sandbox(SandboxSpec(
        "p", "of-the-pod", memory_volumes=((str(memory), 0),), files={"/etc/hosts": "managed\\n"}
    ))
    Path(f"{runtime.spawner_root}{memory}/file").write_text("the memory is found\\n")
    assert not (memory / "file").exists()
    mounts = tuple(
        VolumeMount(str(path), f"/{name}", False, str(path)) for name, path in (("data", volume), ("memory", memory))
    )

    async def start(name: str, *words: str, **security: object) -> None:
        await runtime.start(
            ContainerSpec(
                f"p/{name}/1", "p", words, {"PATH": "/usr/bin:/bin", "PROGRAMS": os.getcwd()}, "/", str(log), mounts,
                str(directory / "root"), security=Security(**security),
            )
        )

    await start("first", "/bin/sh", "-c", SCRIPT)
    async for ended in runtime.exits():
        print("code", ended.code)
        break
    print("".join(line[40:] for line in log.open()), end="")
    assert (volume / "file").stat().st_uid == os.getuid()
    try:
        await start("other", "true", user=1)
    except RuntimeFailure as error:
        print(error)
    await start("sleeper", "sleep", "1000")
    print("exec", (await runtime.exec_sync("p/sleeper/1", ["id", "-u"], 100)).output.strip())
    await runtime.close_sandbox("p")
    await runtime.close(stop=True)
    print("left", clear_leftovers(directory))


asyncio.run(main(Path(sys.argv[1])))
"""


def runs_for_nobody(program: str) -> bool:
    """Whether an ordinary user may run the program: one below /root is only for root."""
    try:
        return subprocess.run([program, "-c", "pass"], user=NO_NODE, check=False).returncode == 0
    except PermissionError:
        return False


@needs_root
def test_containers_of_an_ordinary_user_have_namespaces(tmp_path: Path) -> None:
    python = next(filter(runs_for_nobody, (sys.executable, "/usr/bin/python3")))
    temporary = Path(tempfile.gettempdir()).resolve()
    for path in (tmp_path, *tmp_path.parents):
        if temporary in path.parents:
            path.chmod(0o755)
    for package in ("agents/orchestra_agent", "orchestra"):
        copied = tmp_path / Path(package).name
        shutil.copytree(ROOT / package, copied, ignore=shutil.ignore_patterns("__pycache__"))
    data = tmp_path / "data"
    data.mkdir()
    os.chown(data, NO_NODE, NO_NODE)
    ended = subprocess.run(
        [python, "-c", PROGRAM, str(data)],
        user=NO_NODE, group=NO_NODE, extra_groups=[], cwd=tmp_path, env={"PATH": "/usr/bin:/bin", "HOME": str(data)},
        capture_output=True, text=True, timeout=110, check=False,
    )  # fmt: skip
    assert ended.stdout.splitlines() == [
        "code 0",
        "root inside",
        "the node is read-only",
        "/tmp is private",
        "the volume is written",
        "the memory is found",
        "0",
        "programs below /tmp are there",
        "the data of the agent is not",
        "of-the-pod",
        "managed",
        "restricted",
        "NoNewPrivs:\t1",
        "this node's agent is not root and cannot run containers as user 1",
        "exec 0",
        "left 0",
    ], ended.stderr
