"""Ends the wait of claims and host folders for their data. It needs only the rights of the role `edit`."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from orchestra.base.errors import AlreadyExists, Conflict, NotFound, OrchestraError
from orchestra.objects.kinds import CONFIG_MAP, PERSISTENT_VOLUME_CLAIM
from orchestra.objects.problems import missing_data
from orchestra.objects.volumes import folder_records
from orchestra.objects.volumes.folder_records import RECORDS, START_EMPTY, FolderRecord
from orchestra.pb import core, meta, storage

if TYPE_CHECKING:
    from orchestra.client import Client

_ATTEMPTS_MAX: Final = 10


async def release_claim(client: "Client", claim: storage.PersistentVolumeClaim) -> None:
    """Asks the leader to let a claim go on with what it has. Raises: ApiError."""
    metadata = claim.metadata
    patch = {"metadata": {"annotations": {missing_data.START_EMPTY: metadata.uid}}}
    await client.patch(PERSISTENT_VOLUME_CLAIM, metadata.namespace, metadata.name, patch, "merge")


async def release_folders(
    client: "Client", namespace: str, choose: Callable[[list[FolderRecord]], list[FolderRecord]]
) -> list[FolderRecord]:
    """Lets pods start with whatever the chosen folders have, and returns them. Raises: OrchestraError.

    choose: picks the folders from the namespace's records.
    """
    for _ in range(_ATTEMPTS_MAX):
        try:
            config_map = await client.get(CONFIG_MAP, namespace, RECORDS)
        except NotFound:
            config_map = core.ConfigMap(metadata=meta.ObjectMeta(namespace=namespace, name=RECORDS))
        chosen = choose(folder_records.read_records(config_map))
        for each in chosen:
            folder_records.approve(config_map, each.node, each.path, START_EMPTY)
        try:
            if chosen:
                await (client.update if config_map.metadata.uid else client.create)(config_map)
        except (AlreadyExists, Conflict):
            continue
        return chosen
    raise OrchestraError(f"the ConfigMap {RECORDS} keeps changing: try again")
