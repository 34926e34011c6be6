"""Isolation of containers: layers, hidden directories, system calls."""

import ctypes
import json
import os
import pwd
import shutil
import sys
import tempfile
from pathlib import Path

import pytest

from orchestra_agent.pod_model.spec.security import DEFAULT_CAPABILITIES, capability_mask
from orchestra_agent.runtime.contract import ContainerSpec, RuntimeFailure, Security, VolumeMount
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner import defaults
from orchestra_agent.runtime.spawner.isolation import privilege
from orchestra_agent.runtime.spawner.linux import syscalls
from tests.integration.machine import PATH, Machine
from tests.needs import needs_root

pytestmark = needs_root


@pytest.fixture
def machine(isolated: Machine) -> Machine:
    return isolated


async def test_writable_layers_are_in_memory_where_the_disk_cannot_hold_them(tmp_path: Path) -> None:
    """As when the agent runs in a container, whose root is an overlay."""
    for name in ("upper", "work", "data"):
        (tmp_path / name).mkdir()
    options = f"lowerdir=/usr/share,upperdir={tmp_path}/upper,workdir={tmp_path}/work"
    data = tmp_path / "data"
    syscalls.mount("orchestra-test", str(data), "overlay", 0, options)
    try:
        runtime = await LocalRuntime.open(data, "namespaces")
        await runtime.recover()
        machine = Machine(runtime, data)
        await machine.pod("p")
        await machine.start("p", ["sh", "-c", "echo written > /etc/file && cat /etc/file"])
        assert (await machine.exit()).code == 0
        assert machine.said("p") == "written"
        assert not list((data / "p" / "root").iterdir())
        await machine.close()
    finally:
        syscalls.unmount(str(data))


async def test_the_data_directory_may_be_in_dev_shm() -> None:
    """This spares SD cards."""
    data = Path(tempfile.mkdtemp(prefix="data-", dir="/dev/shm"))
    try:
        runtime = await LocalRuntime.open(data, "namespaces")
        await runtime.recover()
        machine = Machine(runtime, data)
        await machine.pod("p")
        await machine.start("p", ["ls", "-A", str(data.parent)])
        assert ((await machine.exit()).code, machine.said("p")) == (0, "")
        await machine.close()
    finally:
        shutil.rmtree(data)


async def test_data_of_agents_and_masters_is_hidden_from_containers(tmp_path: Path) -> None:
    cluster = Path(tempfile.mkdtemp(prefix="cluster-", dir="/var/tmp"))
    try:
        (cluster / "masters.json").write_text("{}")
        (cluster / "m1").mkdir()
        (cluster / "m1" / "log").write_text("all Secrets")
        runtime = await LocalRuntime.open(cluster / "n1", "namespaces")
        await runtime.recover()
        machine = Machine(runtime, cluster / "n1")
        await machine.pod("p")
        own = machine.directory / "p" / "own"
        own.mkdir()
        mount = VolumeMount(str(own), str(own), False, str(own))
        script = f"cd {cluster} && find . -mindepth 1; touch {own}/file"
        await machine.start("p", ["sh", "-c", script], mounts=(mount,))
        assert (await machine.exit()).code == 0
        assert sorted(machine.said("p").split()) == ["./n1", "./n1/p", "./n1/p/own"]
        assert (own / "file").exists()
        await machine.close()
    finally:
        shutil.rmtree(cluster)


async def test_pod_logs_outside_var_log_are_hidden_from_containers(tmp_path: Path) -> None:
    logs = Path(tempfile.mkdtemp(prefix="logs-", dir="/var/tmp"))
    try:
        (logs / "pods" / "other").mkdir(parents=True)
        runtime = await LocalRuntime.open(tmp_path, "namespaces", hidden=[logs / "pods"])
        await runtime.recover()
        machine = Machine(runtime, tmp_path)
        await machine.pod("p")
        await machine.start("p", ["sh", "-c", f"cd {logs} && find . -mindepth 1"])
        assert ((await machine.exit()).code, machine.said("p")) == (0, "./pods")
        await machine.close()
    finally:
        shutil.rmtree(logs)


async def test_a_localhost_seccomp_profile_is_applied(machine: Machine) -> None:
    await machine.pod("p")
    folder = machine.directory / "seccomp"
    folder.mkdir()
    rule = {"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28}
    (folder / "no-mkdir.json").write_text(json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}))
    (folder / "bad.json").write_text('{"defaultAction": "SCMP_ACT_FLY"}')

    async def run(profile: str) -> str:
        spec = ContainerSpec(
            f"p/{profile}/1", "p", ["sh", "-c", "mkdir /tmp/orchestra-test 2>&1; true"], PATH, "/",
            str(machine.log("p", profile)), (), str(machine.directory / "p" / "root"),
            security=Security(seccomp=f"seccomp/{profile}.json"),
        )  # fmt: skip
        await machine.runtime.start(spec)
        await machine.exit()
        return machine.said("p", profile)

    assert "No space left on device" in await run("no-mkdir")
    with pytest.raises(RuntimeFailure, match="SCMP_ACT_FLY is unknown"):
        await run("bad")
    with pytest.raises(RuntimeFailure, match="No such file"):
        await run("none")


async def test_a_command_has_the_containers_root_after_the_program_called_chroot(machine: Machine) -> None:
    await machine.pod("p")
    jailed = (
        "import os, time; os.mkdir('/jail'); os.chroot('/jail'); print('up', flush=True); time.sleep(1000)"
    )
    await machine.start("p", [sys.executable, "-c", jailed])
    await machine.until_said("p", "up")
    assert (await machine.runtime.exec_sync("p/main/1", ["ls", "-d", "/jail"], 100)).output == "/jail\n"


async def test_host_pid_and_host_ipc(machine: Machine) -> None:
    await machine.pod("p", host_pids=True, host_ipc=True, host_names=True)
    await machine.start("p", ["sh", "-c", "readlink /proc/self/ns/pid /proc/self/ns/ipc /proc/self/ns/uts"])
    assert (await machine.exit()).code == 0
    assert machine.said("p").split() == [
        os.readlink(f"/proc/self/ns/{name}") for name in ("pid", "ipc", "uts")
    ]
    await machine.start("p", ["sh", "-c", "(setsid sleep 1000 &) ; echo up; sleep 1000"], "tree")
    await machine.until_said("p", "up", "tree")
    await machine.runtime.kill("p/tree/1")
    assert (await machine.exit()).signal == 9
    assert machine.processes() == []


async def test_a_program_has_its_users_home_and_may_reopen_its_streams(
    machine: Machine,
) -> None:
    """nginx, PHP and many more log to /dev/stderr after their setuid()."""
    await machine.pod("p")
    able = Security(capabilities=DEFAULT_CAPABILITIES)
    drop = "import os; os.setgid(65534); os.setuid(65534); open('/dev/stderr', 'w').write('heard')"
    await machine.start("p", [sys.executable, "-c", drop], "drops", security=able)
    await machine.start("p", ["sh", "-c", "echo $HOME"], "known", security=Security(user=1))
    await machine.start("p", ["sh", "-c", "echo $HOME"], "unknown", security=Security(user=54321))
    for _ in range(3):
        assert (await machine.exit()).code == 0
    assert machine.said("p", "drops") == "heard"
    assert machine.said("p", "known") == pwd.getpwuid(1).pw_dir
    assert machine.said("p", "unknown") == "/"


async def test_the_pause_process_shows_nothing_of_the_node_to_a_tracer(machine: Machine) -> None:
    await machine.pod("p")
    tracer = Security(capabilities=DEFAULT_CAPABILITIES | capability_mask(["SYS_PTRACE"]))
    places = ["/proc/1/root/", "/proc/1/cwd/", "/proc/1/fd"]
    await machine.start("p", ["find", *places, "-mindepth", "1", "-maxdepth", "1"], security=tracer)
    assert (await machine.exit()).code == 0
    assert machine.said("p") == ""


def test_a_starting_process_cannot_be_traced_by_the_containers_user() -> None:
    """Before exec it has the spawner's descriptors. Source: CVE-2016-9962."""
    child = os.fork()
    if child == 0:
        able = {"capabilities": DEFAULT_CAPABILITIES, "new_privileges": False, "user": None, "group": None}
        privilege.restrict(defaults.completed_security(able), b"")
        os._exit(ctypes.CDLL(None).prctl(3, 0, 0, 0, 0))  # PR_GET_DUMPABLE
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
