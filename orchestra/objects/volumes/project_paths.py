"""Reads where the bind mounts of a Compose project are, from the ConfigMap that `compose down` keeps."""

import json
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.volumes.host_paths import is_within, normalized
from orchestra.pb import core, meta
from orchestra.pb.copies_v1_pb2 import HostFolder

# The keys that `orchestra.features.compose.conversion.locations` writes.
LOCATIONS_KEY: Final = "locations.json"
ORIGINS_KEY: Final = "origins.json"


class ProjectPath(NamedTuple):
    """One service's bind mount."""

    namespace: str
    project: str
    path: str
    # As the Compose file has it, such as `./data`.
    source: str
    # The nodes of its machine.
    nodes: tuple[str, ...]
    service: str = ""
    target: str = ""
    # The service's settings for backups. None if it no longer has the mount, or 0.7.0 has deployed it.
    settings: Mapping[str, str] | None = None
    is_read_only: bool = False

    @property
    def is_in_project(self) -> bool:
        return is_within(self.source, ".")


def project_paths(config_map: core.ConfigMap) -> list[ProjectPath]:
    """Returns none for a damaged ConfigMap, which `compose up` reports."""
    metadata = config_map.metadata
    if PROJECT_LABEL not in metadata.labels:
        return []
    found = []
    try:
        origins = {
            (each["service"], each["source"]): each
            for each in json.loads(config_map.data.get(ORIGINS_KEY, "[]"))
        }
        for entry in json.loads(config_map.data.get(LOCATIONS_KEY, "[]")):
            origin = origins.get((entry.get("service"), entry["source"]), {})
            # Protobuf checks that these are valid strings.
            folder = HostFolder(path=entry.get("path"), title=entry["source"], nodes=entry.get("nodes"))
            mount = core.VolumeMount(name=entry.get("service"), mountPath=entry.get("target"))
            settings = dict(meta.ObjectMeta(annotations=origin.get("backup")).annotations)
            if folder.path and folder.nodes:
                found.append(
                    ProjectPath(
                        metadata.namespace,
                        metadata.labels[PROJECT_LABEL],
                        normalized(folder.path),
                        folder.title,
                        tuple(folder.nodes),
                        mount.name,
                        mount.mountPath,
                        None if origin.get("backup") is None else settings,
                        bool(origin.get("is_read_only")),
                    )
                )
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
        return []
    return found


def title_in_project(pod: core.Pod, path: str, config_maps: Iterable[core.ConfigMap]) -> str:
    """Returns a pod's host path as its Compose file has it, such as `./data`, or else the path itself."""
    wanted = (pod.metadata.namespace, pod.metadata.labels.get(PROJECT_LABEL, ""), path)
    known = (each for config_map in config_maps for each in project_paths(config_map))
    return next((each.source for each in known if (each.namespace, each.project, each.path) == wanted), path)
