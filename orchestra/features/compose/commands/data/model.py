"""Describes Docker's containers and volumes, and matches a project's claims to these volumes."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from orchestra.features.compose.conversion.data.volume_names import has_volume_name
from orchestra.features.compose.project import KeyPath, Project
from orchestra.objects.workloads.replica_claims import anonymous_volume_of
from orchestra.pb import storage

# On a claim that `compose migrate` has created: a hash of when Docker last started the project's containers.
COPIED_FROM: Final = "orchestra.dev/compose-copied-from"
# Its value if `up` has copied a folder.
FROM_FOLDER: Final = "folder"
_LABEL: Final = "com.docker.compose."


class DockerMount(NamedTuple):
    # A path on the engine's machine.
    source: str
    target: str
    is_writable: bool
    # The volume's name, or "" for a bind mount.
    volume: str = ""


class DockerContainer(NamedTuple):
    """A container. Of one that was found only in /proc, the image and the labels are unknown."""

    id: str
    name: str
    # It may be paused, or between two runs.
    is_running: bool
    mounts: Sequence[DockerMount]
    image: str = ""
    image_id: str = ""
    # Its Compose project, that project's folder, and its service.
    project: str = ""
    folder: str = ""
    service: str = ""
    is_one_off: bool = False
    # The number of the replica.
    number: int = 1

    @classmethod
    def from_json(cls, listed: Mapping[str, Any]) -> "DockerContainer":
        labels = listed.get("Labels") or {}
        # A link gives a container a further name, /OTHER/ALIAS.
        name = min(listed.get("Names") or [listed["Id"][:12]], key=lambda each: each.count("/"))
        number = labels.get(f"{_LABEL}container-number", "")
        return cls(
            listed["Id"],
            name.lstrip("/"),
            listed["State"] in ("running", "paused", "restarting"),
            [
                DockerMount(each.get("Source", ""), each["Destination"], each["RW"], each.get("Name", ""))
                for each in listed.get("Mounts") or ()
            ],
            listed["Image"],
            listed["ImageID"],
            labels.get(f"{_LABEL}project", ""),
            labels.get(f"{_LABEL}project.working_dir", ""),
            labels.get(f"{_LABEL}service", ""),
            labels.get(f"{_LABEL}oneoff") == "True",
            int(number) if number.isdecimal() else 1,
        )


class DockerVolume(NamedTuple):
    name: str
    # The folder that always has its files, or "" if a driver mounts them only while they are in use.
    folder: str

    @classmethod
    def from_json(cls, listed: Mapping[str, Any]) -> "DockerVolume":
        is_plain = listed["Driver"] == "local" and not listed.get("Options")
        return cls(listed["Name"], listed["Mountpoint"] if is_plain else "")


def service_containers(
    containers: Sequence[DockerContainer], project: str, service: str
) -> list[DockerContainer]:
    """Returns the containers that run a service, the running ones first."""
    found = (each for each in containers if (each.project, each.service) == (project, service))
    return sorted((each for each in found if not each.is_one_off), key=lambda each: not each.is_running)


def volume_for(
    claim: storage.PersistentVolumeClaim, project: Project, containers: Sequence[DockerContainer]
) -> tuple[str, KeyPath]:
    """Returns the name that a claim's volume has in Docker, or "", and the key that the volume comes from."""
    for key, volume in project.model.get("volumes", {}).items():
        if has_volume_name(claim, volume.get("name", key)):
            return volume.get("name", key), ("volumes", key)
    anonymous = anonymous_volume_of(claim)
    if anonymous is None:
        return "", ("volumes",)
    own = service_containers(containers, project.name, anonymous.service)
    mounts = (mount for each in own if each.number == anonymous.number for mount in each.mounts)
    names = (mount.volume for mount in mounts if mount.target.rstrip("/") == anonymous.target)
    return next(names, ""), ("services", anonymous.service)
