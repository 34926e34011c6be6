"""Cleans up after an agent that was killed: stops its spawner and containers, and removes its network
configuration.
"""

import asyncio
import os
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.migrations.node import read_format
from orchestra_agent.features.drbd import firewall
from orchestra_agent.features.drbd.status import STATUS_FILE
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import KernelNames
from orchestra_agent.node.data_dir import FAULTS_FOLDER
from orchestra_agent.node.kubelet_root import unmount_kubelet_root
from orchestra_agent.runtime.launcher import SpawnerFiles, clear_leftovers
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner.linux.syscalls import is_host_root
from orchestra_agent.volumes.freezer import LOCK_FILE, thaw_abandoned


async def stop_leftovers(data_dir: Path) -> int:
    """Stops the spawner and the containers that a killed agent left running, and removes the node's network.

    It also takes the node's mirrored volumes down.
    Returns how many processes it killed. Raises: OrchestraError, NewerFormat.
    """
    if data_dir.is_dir():
        read_format(data_dir)
    if any((data_dir / FAULTS_FOLDER).glob("*")):
        from orchestra_agent.features.chaos.effects import end_faults

        await asyncio.to_thread(end_faults, data_dir)
    # Containers are frozen while their volume is copied. Thaw them if the agent died during a copy.
    thaw_abandoned(data_dir / LOCK_FILE)
    stopping = asyncio.create_task(_stop_containers(data_dir))
    try:
        if os.path.exists(STATUS_FILE) and is_host_root():
            from orchestra_agent.features.drbd.leftovers import take_down_copies

            await take_down_copies(data_dir, stopping)
        killed = await stopping
    finally:
        stopping.cancel()
    await asyncio.to_thread(unmount_kubelet_root, data_dir)
    await asyncio.to_thread(remove_network, data_dir)
    return killed


async def _stop_containers(data_dir: Path) -> int:
    connection = await LocalRuntime.connect(data_dir)
    if connection is not None:
        await connection.close(stop=True)
    # Kill the processes that a dead spawner has left behind.
    return await asyncio.to_thread(clear_leftovers, data_dir)


def remove_network(data_dir: Path) -> None:
    """Removes a node's network interfaces, routes and nftables rules. Blocks. Raises: OrchestraError."""
    files = SpawnerFiles(data_dir)
    try:
        # The names of the interfaces and nftables tables derive from the node's tag, which is stored twice in
        # case of damage.
        if files.tag.exists() or files.tag_copy.exists():
            names = KernelNames(files.node_tag())
            devices.remove_mesh(names)
            devices.remove(names)
        firewall.remove_table(data_dir)
    except OSError as error:
        raise OrchestraError(f"the network of {data_dir} cannot be removed: {error}") from None
