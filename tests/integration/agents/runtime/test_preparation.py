"""What the spawner prepares ahead of starts belongs to one pod only."""

import asyncio
import os
from pathlib import Path

from orchestra_agent.runtime.contract import Root, Security
from tests.images import busybox
from tests.integration.agents.runtime.test_image_mounts import unpacked
from tests.integration.machine import SLEEP, Machine, open_files
from tests.needs import needs_root
from tests.waiting import until

pytestmark = needs_root

KINDS = ("net", "uts", "ipc", "pid", "mnt")
LOW_PORTS = "net.ipv4.ip_unprivileged_port_start"


def namespaces_of(pid: int | str) -> set[str]:
    return {os.readlink(f"/proc/{pid}/ns/{kind}") for kind in KINDS}


async def said(machine: Machine, pod: str, script: str) -> list[str]:
    return (await machine.runtime.exec_sync(f"{pod}/main/1", ["sh", "-c", script], 100)).output.split()


async def test_pods_that_start_at_once_share_nothing(isolated: Machine, tmp_path: Path) -> None:
    """There are more of each kind than one batch has."""
    image = Root("image", (unpacked(tmp_path / "image", busybox()),))
    roots = {f"p{number}": image if number % 2 else Root() for number in range(20)}
    await asyncio.gather(*(isolated.pod(pod, own_network=True, files={"/etc/hosts": pod}) for pod in roots))
    starts = (isolated.start(pod, SLEEP, root=root, security=Security()) for pod, root in roots.items())
    pids = await asyncio.gather(*starts)
    assert len(set().union(*map(namespaces_of, [*pids, "self"]))) == len(KINDS) * (len(roots) + 1)
    for pod in roots:
        assert await said(isolated, pod, "hostname; cat /etc/hosts") == [f"{pod}-host", pod]


async def test_spare_namespaces_get_the_next_pods_settings(isolated: Machine) -> None:
    def networks() -> set[str]:
        return {name for name in open_files(isolated.runtime.spawner_pid) if name.startswith("net:")}

    await isolated.pod("first", own_network=True, sysctls={LOW_PORTS: "7"})
    before = networks()
    await isolated.start("first", SLEEP)
    (spare,) = await until(lambda: networks() - before)
    await isolated.pod("shares-the-node")
    await isolated.pod("second", own_network=True, sysctls={LOW_PORTS: "8"})
    assert spare in namespaces_of(await isolated.start("second", SLEEP))
    script = f"hostname; cat /proc/sys/{LOW_PORTS.replace('.', '/')}"
    assert await said(isolated, "first", script) == ["first-host", "7"]
    assert await said(isolated, "second", script) == ["second-host", "8"]
