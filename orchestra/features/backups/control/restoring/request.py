"""What a user asks of a restore, and where its output goes."""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

from orchestra.features.backups.control.job import Traffic
from orchestra.features.volume_copies.tasks.volume_tasks import ClaimedVolume

if TYPE_CHECKING:
    from orchestra.client import Client


class Reporter(Protocol):
    def print_line(self, text: str) -> None:
        """Reports a result."""

    def warn(self, text: str) -> None:
        """Reports a warning or an error."""

    def hint(self, text: str) -> None:
        """Gives advice."""


@dataclass(frozen=True, slots=True)
class RestoreRequest:
    """The options of a restore. An empty text means the default."""

    # The namespace in which names are looked up. A restore without names is limited to it.
    namespace: str = ""
    to_namespace: str = ""
    to_node: str = ""
    # The class of the claims that are created.
    storage_class: str = ""
    # Whether a namespace's existing objects and data are replaced.
    overwrite: bool = False
    # Whether a claim is created, or a workload moved, although the backup lacks its data.
    allow_empty: bool = False
    # Whether pods that are not replaced may be deleted.
    force: bool = False
    # For each volume. 0 means no limit.
    timeout_seconds: float = 0
    # The flags to repeat in a command that is suggested.
    repeated_flags: tuple[str, ...] = ()
    # Whether this is `backup restore`, and not a command that names the backup.
    uses_setting: bool = False


@dataclass(slots=True)
class Progress:
    """What a restore is doing."""

    step: str = ""
    # 0 if it is unknown.
    total_bytes: int = 0
    # The traffic of the step.
    traffic: Traffic = field(default_factory=Traffic)

    def begin(self, step: str, total_bytes: int = 0) -> None:
        self.step = step
        self.total_bytes = total_bytes
        self.traffic = Traffic()

    @property
    def done_bytes(self) -> int:
        """An estimate, because restic's data is compressed."""
        return min(self.traffic.to_nodes, self.total_bytes)


@dataclass(frozen=True, slots=True)
class Restore:
    """One run of a restore. Its client's field manager must be RESTORER."""

    client: "Client"
    request: RestoreRequest
    reporter: Reporter
    progress: Progress = field(default_factory=Progress)

    def claim(self, namespace: str, name: str) -> ClaimedVolume:
        request = self.request
        return ClaimedVolume(
            self.client, namespace, name, self.reporter.print_line, request.force, request.timeout_seconds
        )
