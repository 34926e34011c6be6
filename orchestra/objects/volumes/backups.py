"""The names of persistent data in a backup, and the settings with which users choose what is saved."""

import hashlib
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, Literal, NamedTuple

from orchestra.objects import volumes
from orchestra.pb import core, meta, storage
from orchestra.pb.copies_v1_pb2 import HostFolder

VOLUMES_PREFIX: Final = "volumes/"

BACKUP: Final = "orchestra.dev/backup"
PATHS: Final = "orchestra.dev/backup-paths"
SKIP_PATHS: Final = "orchestra.dev/backup-skip-paths"
EXCLUDE: Final = "orchestra.dev/backup-exclude"
COMMAND: Final = "orchestra.dev/backup-command"
CONTAINER: Final = "orchestra.dev/backup-container"
TIMEOUT: Final = "orchestra.dev/backup-timeout"
OPTED_OUT: Final = f'{BACKUP} is "false"'
# Why a backup leaves out a folder that no pod has now.
IS_MISSING: Final = "it does not exist"
NEVER_MOUNTED: Final = "no pod has mounted it yet"
# Begins the error for a folder that is known to have had other files.
LACKS_DATA: Final = "it lacks its data"

# No claim has an underscore in its name.
_FOLDER_PREFIX: Final = "folder_"
_DUMP_PREFIX: Final = "dump_"

SourceType = Literal["volume", "folder", "dump"]
# Whether data has a pod on a node, only a workload or finished pods, or not even that.
Use = Literal["running", "stopped", "removed"]


class PodUse(NamedTuple):
    """A pod, or one that a workload would create."""

    pod: core.Pod
    use: Use


def most_active(uses: Iterable[Use]) -> Use:
    found = set(uses)
    return "running" if "running" in found else "stopped" if "stopped" in found else "removed"


class SavedVolume(NamedTuple):
    """A volume in a backup. For a folder or a dump, `claim` and `volume` are one generated name."""

    namespace: str
    claim: str
    volume: str

    @property
    def item(self) -> str:
        """The name of the archive item that holds the volume's data."""
        return VOLUMES_PREFIX + "/".join(self)

    @property
    def result_item(self) -> str:
        """The name of the item with the CopyResult of a full copy. It is absent if that says nothing new."""
        return "results/" + "/".join(self)

    @property
    def type(self) -> SourceType:
        if self.volume.startswith(_FOLDER_PREFIX):
            return "folder"
        return "dump" if self.volume.startswith(_DUMP_PREFIX) else "volume"

    @property
    def workload(self) -> str:
        """For a dump: KIND/NAME."""
        return self.claim.removeprefix(_DUMP_PREFIX).replace(".", "/", 1)


class DataSource(NamedTuple):
    """A piece of persistent data: a volume, a folder of a host, or the output of a dump command."""

    # Its name in a backup. `namespace` and `claim` are the same each night, and name its repository.
    saved: SavedVolume
    type: SourceType
    # How messages name it, as in "the volume of claim shop/data-db-0".
    description: str
    node: str
    # Why backups leave it out, or "".
    left_out: str = ""
    folder: HostFolder | None = None
    # Its name among the choices of its namespace.
    key: str = ""
    # The applications and Compose projects that write to it, or else those that read it.
    applications: frozenset[str] = frozenset()
    use: Use = "running"
    # No setting asks for it, and releases before 0.8.0 have left it out.
    is_default: bool = False
    # A restore has filled it with the data of another volume.
    is_restored: bool = False
    # The patterns that a volume's backups leave out. A folder has its own.
    excludes: Sequence[str] = ()
    # It is a volume whose claim was deleted, and so has the name of any later claim.
    is_unclaimed: bool = False

    @property
    def title(self) -> str:
        return title_of(self.saved, self.folder)


def _hashed_name(text: str, identity: str) -> str:
    words = re.findall("[a-z0-9]+", text.lower()[-60:])
    return "-".join([*words, hashlib.sha256(identity.encode()).hexdigest()[:8]])


def folder_entry(namespace: str, title: str, identity: str) -> SavedVolume:
    """Names a folder after its title. `identity` tells it apart from the namespace's other folders."""
    name = _FOLDER_PREFIX + _hashed_name(title, identity)
    return SavedVolume(namespace, name, name)


def dump_entry(namespace: str, kind: str, workload: str) -> SavedVolume:
    name = f"{kind}.{workload}"
    # An ownerReference may have any text.
    name = _DUMP_PREFIX + (name if re.fullmatch("[a-z][a-z0-9.-]{0,200}", name) else _hashed_name(name, name))
    return SavedVolume(namespace, name, name)


def title_of(saved: SavedVolume, folder: HostFolder | None) -> str:
    """Returns the name that users know: a claim, a path, or a dump's workload."""
    if saved.type == "dump":
        return saved.workload
    return folder.title if folder else saved.claim or saved.volume


def describe(saved: SavedVolume, folder: HostFolder | None = None) -> str:
    """Returns `DataSource.description`."""
    if saved.type == "volume":
        return f"the volume of claim {saved.namespace}/{saved.claim}"
    if saved.type == "dump":
        return f"the dump of {saved.workload} in namespace {saved.namespace}"
    if folder and folder.is_volume:
        return f"the volume of claim {saved.namespace}/{folder.title}"
    title = folder.title if folder else saved.claim.removeprefix(_FOLDER_PREFIX)
    return f"the path {title} in namespace {saved.namespace}"


def settings_of(metadata: meta.ObjectMeta) -> dict[str, str]:
    """Returns the annotations and the labels. A Compose label becomes either, depending on its value."""
    return {**metadata.labels, **metadata.annotations}


def volume_settings(
    volume: storage.PersistentVolume, claim: storage.PersistentVolumeClaim | None
) -> dict[str, str]:
    """Returns a volume's settings. Its own take precedence, because only administrators can write them."""
    of_claim = settings_of(claim.metadata) if claim and volumes.are_bound(claim, volume) else {}
    return of_claim | settings_of(volume.metadata)


def choice_of(settings: Mapping[str, str]) -> bool | None:
    """Returns the setting BACKUP, or None if it is neither true nor false."""
    return {"true": True, "false": False}.get(settings.get(BACKUP, "").lower())


def entries_of(settings: Mapping[str, str], key: str) -> list[str]:
    """Splits a setting at commas and line ends."""
    return [entry for each in re.split("[,\n]", settings.get(key, "")) if (entry := each.strip())]


def pattern_below(folder: str, pattern: str) -> str:
    """Restricts an entry of EXCLUDE to a subfolder, such as `/db`."""
    if pattern.startswith(("/", "./")):
        return folder + pattern.removeprefix(".")
    return f"{folder}/**/{pattern}"


def destination_files(series: str = "?" * 12) -> list[str]:
    """Returns the patterns of what scheduled backups write to their destination, by default for any cluster.

    They are recognized by name, because a node may have the destination at any path, or serve its bucket.
    """
    stem = f"orchestra-{series}"
    endings = "restic", "images", "store", "????????T??????Z.snapshot", "????????T??????Z.spare.snapshot"
    return [*(f"{stem}-{each}" for each in endings), f".{stem}-*.part"]


def backup_entry_for(volume: storage.PersistentVolume) -> SavedVolume | None:
    """Returns the SavedVolume under which a backup includes a volume, or None if the volume is left out.

    It is left out if Orchestra does not store its data. It is also left out if it is marked for erasure:
    a user has deleted the volume or its claim, and the reclaim policy is Delete.
    """
    exists_on_node = volumes.node_of(volume) and volumes.PROVIDED in volume.metadata.annotations
    if not exists_on_node or volumes.is_marked_for_erasure(volume):
        return None
    return SavedVolume(volume.spec.claimRef.namespace, volume.spec.claimRef.name, volume.metadata.name)


def parse_volume_item(item: str) -> SavedVolume | None:
    """Parses the name of an archive item. Returns None if the item is not a volume."""
    words = item.removeprefix(VOLUMES_PREFIX).split("/")
    return (
        SavedVolume(*words)
        if item.startswith(VOLUMES_PREFIX) and len(words) == len(SavedVolume._fields)
        else None
    )
