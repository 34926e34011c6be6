"""Remembers where the bind mounts and devices of a Compose project are, from one `up` to the next.

A project may be applied on a node today and from a laptop tomorrow, and the cluster may grow in between. Its
services must still find their data. So each decision is stored in a ConfigMap, which `down` keeps.
"""

import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, dataclass, replace
from typing import Final

from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.data.folders import ProjectFolder, Use, is_listed, present_folder
from orchestra.features.compose.conversion.groups import Group
from orchestra.features.compose.conversion.labels import DATA_LABEL, PERMANENT, dns_name
from orchestra.features.compose.project import KeyPath
from orchestra.objects import kinds
from orchestra.objects.volumes import backups
from orchestra.objects.volumes.project_paths import LOCATIONS_KEY, ORIGINS_KEY
from orchestra.pb import core

# Earlier releases take an unknown field in LOCATIONS_KEY for damage, so these are in ORIGINS_KEY.
_ORIGIN_FIELDS: Final = ("program", "folders", "backup", "is_read_only", "is_former")
_BACKUP_KEYS: Final = (backups.BACKUP, backups.PATHS, backups.SKIP_PATHS, backups.EXCLUDE)


@dataclass(slots=True)
class DataLocation:
    """Where one source of one service is: at `path` on `nodes`, or else in the claim of `claim_folder`."""

    service: str
    # The source of a bind mount, or a device. A path in or near the project is relative, such as `./data`.
    source: str
    path: str = ""
    # Nodes of one machine, which all have the path. It is empty until a node is chosen.
    nodes: tuple[str, ...] = ()
    # The `type` of the hostPath volume.
    path_type: str = ""
    # The source itself or a folder above it, in the form of `source`.
    claim_folder: str = ""
    # The path in the container, by which a changed source is noticed.
    target: str = ""
    # As in `Use`.
    program: str = ""
    # The folders from which it was deployed. It is empty if an earlier release has stored the location.
    folders: tuple[ProjectFolder, ...] = ()
    # These two are for backups after `down`, and are described in `ProjectPath`.
    backup: Mapping[str, str] | None = None
    is_read_only: bool = False
    # Whether the service was last deployed without this source.
    is_former: bool = False

    @property
    def use(self) -> Use:
        return Use(self.service, self.target, self.program)

    @property
    def place(self) -> str:
        """Where the data is, for messages."""
        return (
            f"{self.path} on the node {self.nodes[0]}" if self.nodes else f"the claim of {self.claim_folder}"
        )


@dataclass(frozen=True, slots=True)
class Pin:
    """A pod's need to run on the nodes of a location."""

    group: Group
    location: DataLocation
    # The key that causes it.
    path: KeyPath


class Locations:
    """The stored locations of a project, and those of the present conversion."""

    def __init__(self, context: Context, claim_identities: Collection[str]) -> None:
        self._context = context
        self._name = f"{dns_name(context.project.name)}-data-locations"
        self.folder = present_folder(context)
        # Once a user has deleted the claim of a folder, that folder is placed as in a new project.
        self.stored = [
            each for each in self._load() if each.nodes or f"folder:{each.claim_folder}" in claim_identities
        ]
        self.pins: list[Pin] = []
        # By service and source. Stored entries stay, since a service may come back, or be renamed.
        self._current = {
            (each.service, each.source): replace(
                each, is_former=each.is_former or each.service in context.services
            )
            for each in self.stored
        }

    def _load(self) -> list[DataLocation]:
        config_map = self._context.existing(kinds.CONFIG_MAP, self._name)
        if config_map is None:
            return []
        try:
            entries = [DataLocation(**entry) for entry in json.loads(config_map.data.get(LOCATIONS_KEY, ""))]
            origins = {
                (each["service"], each["source"]): each
                for each in json.loads(config_map.data.get(ORIGINS_KEY, "[]"))
            }
            for entry in entries:
                entry.nodes = tuple(entry.nodes)
                origin = origins.get((entry.service, entry.source))
                if origin is not None:
                    entry.program = origin["program"]
                    entry.folders = tuple(ProjectFolder(*each) for each in origin["folders"])
                    entry.is_former = origin.get("is_former") is True
                    if entry.service in self._context.project.disabled_services:
                        entry.backup = origin.get("backup")
                        entry.is_read_only = origin.get("is_read_only", False)
                texts = (
                    entry.service,
                    entry.source,
                    entry.path,
                    entry.path_type,
                    entry.claim_folder,
                    entry.target,
                    entry.program,
                    *(text for folder in entry.folders for text in folder),
                )
                if not all(isinstance(text, str) for text in (*texts, *entry.nodes)):
                    raise TypeError("a field is not a string")
        except (ValueError, TypeError, KeyError, RecursionError):
            self._context.error(
                ("services",),
                f"the ConfigMap {self._name}, which says where the bind mounts are, is damaged: "
                "repair it, or "
                "delete it to have them placed as in a new project",
            )
            return []
        return entries

    def find(self, service: str, source: str) -> DataLocation | None:
        """Returns the stored location of a source: that of this service, or else that of another."""
        matches = [each for each in self.stored if each.source == source]
        return min(
            matches,
            key=lambda each: (each.service != service, not is_listed(self.folder, each.folders)),
            default=None,
        )

    def beside(self, location: DataLocation) -> list[DataLocation]:
        """Returns the stored locations of all services that have this source in the same place."""
        place = (location.source, location.path, location.claim_folder)
        return [each for each in self.stored if (each.source, each.path, each.claim_folder) == place]

    def folders_of(self, location: DataLocation) -> list[ProjectFolder]:
        """Returns the folders from which a source was deployed to this place."""
        return list(dict.fromkeys(folder for each in self.beside(location) for folder in each.folders))

    def record(self, location: DataLocation) -> None:
        location.is_former = False
        self._current[location.service, location.source] = location

    def pin(self, group: Group, location: DataLocation, path: KeyPath) -> None:
        """Records a location on nodes, and that a pod has to run there."""
        self.record(location)
        self.pins.append(Pin(group, location, path))
        group.is_pinned = True

    def add_config_map(self) -> None:
        """Adds the ConfigMap with the locations to the result, if there are any."""
        for pin in self.pins:
            _note_for_backups(pin)
        placed = [each for _, each in sorted(self._current.items()) if each.nodes or each.claim_folder]
        entries = [
            {key: value for key, value in asdict(each).items() if value and key not in _ORIGIN_FIELDS}
            for each in placed
        ]
        origins = [
            {key: getattr(each, key) for key in ("service", "source", *_ORIGIN_FIELDS)}
            for each in placed
            if each.folders or each.backup is not None or each.is_former
        ]
        if entries:
            config_map = core.ConfigMap(metadata=self._context.metadata(self._name))
            config_map.metadata.labels[DATA_LABEL] = PERMANENT
            config_map.data[LOCATIONS_KEY] = _format_entries(entries)
            if origins:
                config_map.data[ORIGINS_KEY] = _format_entries(origins)
            self._context.add(config_map, ("services",))


def _note_for_backups(pin: Pin) -> None:
    location = pin.location
    for member in pin.group.members:
        if member.name == location.service and location.path:
            settings = {**member.service.get("labels", {}), **member.service.get("annotations", {})}
            # The program only tells the folders of two projects apart.
            location.program = location.program if location.folders else ""
            location.backup = {key: settings[key] for key in _BACKUP_KEYS if key in settings}
            mounts = member.container.volumeMounts
            location.is_read_only = any(
                each.readOnly and each.mountPath == location.target for each in mounts
            )


def rename_node(config_map: core.ConfigMap, former: str, new: str) -> None:
    """Changes a node's name in the stored locations. A damaged ConfigMap is left as it is."""
    try:
        entries = json.loads(config_map.data.get(LOCATIONS_KEY, ""))
        for entry in entries:
            if "nodes" in entry:
                entry["nodes"] = [new if name == former else name for name in entry["nodes"]]
    except (ValueError, TypeError, RecursionError):
        return
    config_map.data[LOCATIONS_KEY] = _format_entries(entries)


def _format_entries(entries: Iterable[object]) -> str:
    """Returns a JSON array with one entry on each line."""
    return "[\n" + ",\n".join(map(json.dumps, entries)) + "\n]\n"
