"""The result of converting a Compose project: its objects, and notes for the user."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from orchestra.features.compose.project import Problem
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.start_order import SERVICE_LABEL


class Level(StrEnum):
    # Says what was done, where that differs from Docker.
    INFO = "info"
    # A setting was not applied, or not completely.
    WARNING = "warning"
    # The project cannot work, and must not be applied.
    ERROR = "error"


@dataclass(frozen=True, slots=True)
class Note:
    """A message about a key. str() is `warning: compose.yaml:14: services.web.cpuset: MESSAGE`."""

    level: Level
    problem: Problem

    def __str__(self) -> str:
        return f"{self.level}: {self.problem}"


@dataclass(frozen=True, slots=True)
class ConvertedService:
    """Where a Compose service runs. Services that share a network namespace have the same workload."""

    # Deployment, StatefulSet, DaemonSet or Job.
    kind: str
    workload: str
    # The value of SERVICE_LABEL on the workload and its pods.
    label: str
    container: str
    image: str
    # The paths of the anonymous volumes that its deployed pods have without a claim.
    unsaved_volumes: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Conversion:
    """A converted project."""

    # The project's name.
    project: str
    namespace: str
    # In the order of applying them. They are incomplete if there are errors.
    objects: Sequence[ApiObject]
    # In the order of the files' lines.
    notes: Sequence[Note]
    # By the service's name. Each service comes after those that it depends on.
    services: Mapping[str, ConvertedService]
    # The services that the files define, but that a profile or a selection leaves out.
    disabled_services: Collection[str] = ()
    # By the name of a claim that stands for a bind mount, its folder on this machine, if that has files.
    local_folders: Mapping[str, str] = field(default_factory=dict)
    # Whether a service would start empty in place of its data, which needs `Target.starts_empty`.
    leaves_data: bool = False

    @property
    def has_errors(self) -> bool:
        return any(note.level is Level.ERROR for note in self.notes)

    def objects_for(self, services: Collection[str]) -> list[ApiObject]:
        """Returns the objects of these services, and those that belong to the whole project."""
        wanted = {"", *(self.services[name].label for name in services)}
        return [obj for obj in self.objects if obj.metadata.labels.get(SERVICE_LABEL, "") in wanted]
