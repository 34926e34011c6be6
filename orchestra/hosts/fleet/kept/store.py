"""Keeps a snapshot of a cluster's store beside its volumes, when the cluster is uninstalled without its data.

A database is of no use without the Secret that has its password. The snapshot and its keys stay on the hosts
of masters, which had both anyway.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.cluster_client import SshClusterClient
from orchestra.hosts.fleet.kept.data_objects import DataObject, DataOwner
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.services.layout import RESTORE_FOLDER
from orchestra.objects.kinds import CONFIG_MAP, PERSISTENT_VOLUME
from orchestra.objects.volumes import is_marked_for_erasure
from orchestra.objects.volumes.folder_records import RECORDS, read_records

_FOLDER_PREFIX: Final = "kept-cluster-"
_FILE: Final = "store.snapshot"
# Saves the stopped master's data directory $2 and its key file $3, with the program $1, in a new folder of
# $4. Prints that folder. Each uninstallation gets its own, because the next cluster may lack the earlier
# Secrets.
# The file is made in $5, because $4 may be inside $2, which must not change meanwhile. BusyBox needs six Xs.
_SAVE: Final = f"""set -e; umask 066; mkdir -p "$4"; umask 077
mkdir -p "$5"
draft=$(mktemp -d "$5/{_FOLDER_PREFIX}$(date -u +%Y%m%d-%H%M%S)-XXXXXX")
trap 'rm -rf "$draft"' EXIT
"$1" snapshot save "$draft/{_FILE}" --data-dir "$2" --no-images >/dev/null
[ -e "$draft/{_FILE}.keys" ] || [ ! -e "$3" ] || cp "$3" "$draft/{_FILE}.keys"
mv "$draft" "$4/"
sync
echo "$4/${{draft##*/}}" """
_DELETE: Final = f'rm -rf "$1"/{_FOLDER_PREFIX}*; rmdir "$1" 2>/dev/null || true'


class Remains(NamedTuple):
    """What is kept of a cluster that ends."""

    data_objects: Sequence[DataObject] = ()
    # False only if a master has said that no node has a volume, or data in a host folder.
    may_have_data: bool = True


async def read_remains(
    cluster: SshClusterClient, owner: DataOwner | None, warn: Callable[[str], None]
) -> Remains:
    data_objects = await owner.read(cluster, warn) if owner else []
    try:
        volumes = await cluster.get_objects(PERSISTENT_VOLUME)
        named = await cluster.get_objects(CONFIG_MAP, "-A", f"--field-selector=metadata.name={RECORDS}")
    except OrchestraError:
        # `owner.read` has warned.
        return Remains(data_objects)
    has_folders = any(record.file_count for each in named for record in read_records(each))
    return Remains(data_objects, has_folders or not all(map(is_marked_for_erasure, volumes)))


async def keep_store(remote: RemoteHost, data_dir: str, key_file: str, volumes_folder: str) -> str:
    """Saves the store of a host's stopped master, and returns its folder. Raises: OrchestraError."""
    remote.show_step("saving the cluster's objects")
    saved = await remote.shell.run(
        _SAVE, releases.PROGRAM, data_dir, key_file, volumes_folder, RESTORE_FOLDER
    )
    folder = saved.out.strip()
    remote.show_note(
        f"the cluster's objects and Secrets stay in {folder}, for root only. In the next cluster, "
        f"`sudo orchestra snapshot restore-namespace {folder}/{_FILE} NAMESPACE` brings back an application"
    )
    return folder


async def delete_kept_stores(remote: RemoteHost, volumes_folder: str) -> None:
    await remote.shell.run(_DELETE, volumes_folder)
