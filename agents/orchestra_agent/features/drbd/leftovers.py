"""Takes the copies of mirrored volumes from DRBD after their agent has ended. Their files stay.

DRBD keeps running without the agent, so that a restart interrupts nothing. `take_down_copies` is for a node
that is stopped permanently.
"""

import asyncio
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.objects import volumes
from orchestra.objects.volumes.drbd import MIRROR_FOLDER
from orchestra.pb import storage
from orchestra_agent.features.drbd.services import WorkerServices
from orchestra_agent.features.drbd.worker import DrbdWorker
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.known_volumes import saved_volumes

# How long containers get to end, before their mirrored volumes are taken away by force.
_BLOCKED_SECONDS: Final = 5.0
_TAKE_DOWN_SECONDS: Final = 60.0


def _volumes_with_copies(data_dir: Path) -> list[storage.PersistentVolume]:
    found = {each.metadata.name: each for each in saved_volumes(data_dir) if volumes.is_mirrored(each)}
    # The saved object of a volume may be damaged. Its folder is enough to find the DRBD resource.
    for folder in (data_dir / volumes.VOLUMES_FOLDER).glob(f"*/{MIRROR_FOLDER}"):
        if folder.parent.name not in found:
            volume = found[folder.parent.name] = storage.PersistentVolume()
            volume.metadata.name = folder.parent.name
            volumes.set_home(volume, volumes.VOLUMES_FOLDER)
    return list(found.values())


async def _do_nothing(*arguments: object) -> None:
    """Stands in for the services of a running agent."""


async def take_down_copies(data_dir: Path, stopping_containers: asyncio.Task[int]) -> None:
    """Removes the node's DRBD resources, loop devices and mounts. Raises: OrchestraError.

    It never waits for another node. A process that still uses a volume is killed, even if it is blocked.
    """
    # A process whose write to a mirrored volume is blocked cannot end until the volume is taken down.
    await asyncio.wait([stopping_containers], timeout=_BLOCKED_SECONDS)
    services = WorkerServices(
        settings=AgentSettings(name="", masters=(), data_dir=data_dir),
        catalog=VolumeCatalog(),
        save_volume=_do_nothing,
        stop_pods=_do_nothing,
        protect_link=_do_nothing,
        report_changed=lambda: None,
    )
    workers = [DrbdWorker(volume, services) for volume in _volumes_with_copies(data_dir)]
    for worker in workers:
        worker.leave()
    try:
        async with asyncio.timeout(_TAKE_DOWN_SECONDS):
            await asyncio.gather(*(worker.run() for worker in workers))
    except TimeoutError:
        devices = [worker.resource.path for worker in workers if worker.resource.minor is not None]
        raise OrchestraError(
            f"cannot stop the mirrored volumes ({', '.join(devices) or 'drbdsetup fails'}): end the programs "
            "that use them or reboot the machine, and run this again as root"
        ) from None
