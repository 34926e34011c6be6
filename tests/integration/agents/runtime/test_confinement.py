"""What a container cannot get of its node. The node's files here are markers that the tests make."""

import os
import socket
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestra_agent.pod_model.spec.security import DEFAULT_CAPABILITIES
from orchestra_agent.pods.containers.node_programs import visible_paths
from orchestra_agent.runtime.contract import ResourceLimits, Root, RuntimeFailure, Security, VolumeMount
from orchestra_agent.runtime.local import LocalRuntime
from tests.integration.machine import SLEEP, Machine
from tests.needs import needs_root

pytestmark = needs_root

ROOT = Security(capabilities=DEFAULT_CAPABILITIES)
CONFINED = Security(capabilities=DEFAULT_CAPABILITIES, confined=True)


@pytest.fixture
def of_node() -> Iterator[Path]:
    """A folder that a container on the node's files sees."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        os.chmod(name, 0o755)
        yield Path(name)


async def sh(machine: Machine, script: str) -> list[str]:
    return (await machine.runtime.exec_sync("p/main/1", ["sh", "-c", script], 100)).output.split()


async def test_a_confined_container_sees_programs_and_nothing_private(
    isolated: Machine, of_node: Path
) -> None:
    (of_node / "bin").mkdir()
    for name, mode in (("bin/public", 0o755), ("bin/private", 0o750), ("beside", 0o644), ("key", 0o640)):
        (of_node / name).write_text(f"{name}\n")
        (of_node / name).chmod(mode)
    root = Root("programs", shown=(*visible_paths(), f"{of_node}/bin", f"{of_node}/key"))
    await isolated.pod("p", own_network=True, files={"/etc/hostname": "of-the-pod\n"})
    await isolated.start("p", SLEEP, security=CONFINED, root=root, limits=ResourceLimits(memory=128 << 20))
    assert await sh(isolated, f"cd {of_node}; cat bin/* beside key /etc/hostname 2>/dev/null") == [
        "bin/public", "of-the-pod",
    ]  # fmt: skip
    # The checkout, whose Python is shown, may be below one of these.
    others = [top for top in ("/srv", "/mnt") if not any(path.startswith(top) for path in root.shown)]
    private = f"/etc/shadow /etc/ssh /etc/ssl/private /etc/machine-id /var/lib /var/log/* /usr/local/etc {' '.join(others)}"
    assert await sh(isolated, f"ls -d {private} 2>/dev/null") == []
    assert await sh(
        isolated, f"touch /file /tmp/file && ! touch {of_node}/bin/new 2>/dev/null && id -un"
    ) == ["root"]
    assert await sh(isolated, f"{sys.executable} -c 'import orchestra.client, ssl; print(1)'") == ["1"]
    # Its own control group is the top, and has its limit.
    assert await sh(isolated, "find /sys/fs/cgroup -mindepth 2 -type d; ls /sys/class/net") == ["lo"]
    limit = "cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes 2>/dev/null"
    assert await sh(isolated, limit) == [str(128 << 20)]
    assert await sh(isolated, r"grep ' /sys/' /proc/mounts | grep -v ' ro,'") == []


async def test_a_node_without_namespaces_starts_no_confined_container(tmp_path: Path) -> None:
    runtime = await LocalRuntime.open(tmp_path, "host")
    await runtime.recover()
    machine = Machine(runtime, tmp_path)
    await machine.pod("p")
    with pytest.raises(RuntimeFailure, match="cannot keep its files"):
        await machine.start("p", SLEEP, security=CONFINED)
    await machine.close()


async def test_proc_leads_to_nothing_of_the_node_that_can_be_changed(isolated: Machine) -> None:
    await isolated.pod("p", own_network=True)
    # Its program is the node's Python itself.
    code = "import os, time; print(os.statvfs('/proc/self/exe').f_flag & os.ST_RDONLY, 'up', flush=True); time.sleep(1000)"
    pid = await isolated.start("p", ["/proc/self/exe", "-S", "-c", code], security=ROOT)
    assert await isolated.until_said("p", "up") == "1 up"
    # The benchmarks find the spawner by that link.
    assert os.readlink(f"/proc/{isolated.runtime.spawner_pid}/exe") == os.path.realpath(sys.executable)
    assert not os.path.samefile(f"/proc/{pid}/fd/0", "/dev/null")
    assert await sh(isolated, "[ /proc/self/fd/0 -ef /dev/null ] && echo own") == ["own"]
    masks = [line for line in Path(f"/proc/{pid}/mounts").read_text().splitlines() if " /proc/" in line]
    assert masks
    assert [line for line in masks if " ro," not in line and "binfmt_misc" not in line] == []
    with socket.create_server(("127.0.0.1", 0)):
        assert await sh(isolated, "tail -n +2 /proc/1/net/tcp") == []


@pytest.mark.parametrize("place", ["/", "/proc", "/proc/self", "/proc/sys"])
async def test_no_volume_covers_the_root_or_proc(isolated: Machine, of_node: Path, place: str) -> None:
    """The node's root would stay mounted, or the volume's links would name what is mounted next."""
    await isolated.pod("p")
    (of_node / "link").symlink_to(place)
    volume = str(isolated.directory / "p")
    for target in (place, f"{of_node}/link"):
        with pytest.raises(RuntimeFailure, match="cannot be mounted at /"):
            await isolated.start("p", SLEEP, str(len(target)), (VolumeMount(volume, target, False, volume),))
