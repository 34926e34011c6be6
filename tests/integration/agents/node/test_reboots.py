"""When an agent runs its reboot command. The command here only writes to a file."""

import asyncio
from pathlib import Path

from orchestra.control.agents.nodes.registration import node_of, update_node_status
from orchestra.objects.nodes.reboot_conditions import needs_reboot, reboot_failure, why_cannot_reboot
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.node.reboots import Rebooter


async def test_an_order_counts_in_its_own_boot_and_a_failure_is_reported(tmp_path: Path) -> None:
    changed, runs = asyncio.Event(), tmp_path / "runs"
    rebooter = Rebooter(["sh", "-c", 'echo >>"$0"; exit 3', str(runs)], "this", changed.set, required=runs)
    rebooter.take(wire.Reboot(id="1", boot_id="this"))
    rebooter.take(wire.Reboot(id="2", boot_id="former"))
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        running = group.create_task(rebooter.run())
        await changed.wait()
        running.cancel()
    node = node_of(wire.Register(name="n1", conditions=rebooter.conditions(0)))
    assert reboot_failure(node, "1").startswith("sh ended with status 3")
    assert (reboot_failure(node, "2"), needs_reboot(node), why_cannot_reboot(node)) == ("", True, "")
    update_node_status(node, wire.Register(conditions=Rebooter((), "this", changed.set).conditions(0)))
    assert "may not reboot" in why_cannot_reboot(node)
