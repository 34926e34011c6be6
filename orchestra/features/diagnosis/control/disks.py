"""The problems of disks and volumes that fill up. It is pure."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from orchestra.control.scheduling.formatting import amount_text
from orchestra.features.diagnosis.model.paths import node_name
from orchestra.objects.problems.problem import Problem, Right, Severity, abbreviate_names
from orchestra.objects.workloads.applications import ObjectName

_WARNING_PERCENT: Final = 90
_RECOVERY_PERCENT: Final = 88
# Writes begin to fail when less than this, and less than 2%, is free.
_FULL_BYTES: Final = 128 << 20


class Space(NamedTuple):
    used_bytes: int
    free_bytes: int

    @property
    def percent(self) -> int:
        return 100 * self.used_bytes // max(1, self.used_bytes + self.free_bytes)

    @property
    def severity(self) -> Severity | None:
        if self.percent >= 98 and self.free_bytes < _FULL_BYTES:
            return Severity.PROBLEM
        if self.percent >= _WARNING_PERCENT:
            return Severity.WARNING
        return Severity.NONE if self.percent >= _RECOVERY_PERCENT else None

    def __str__(self) -> str:
        state = "full, so writes fail" if self.severity is Severity.PROBLEM else "filling up"
        return f"{state}: {self.percent}% is used, and {amount_text('memory', self.free_bytes)} is free"


def disk_problem(
    node: str,
    folder: str,
    space: Space,
    used_by_claim: Mapping[ObjectName, int],
    *,
    has_pressure: bool = False,
) -> Problem:
    """`folder` is that of a StorageClass, or "" for the agent's data directory."""
    place = f"{folder} on node {node}" if folder else f"node {node}"
    cause = f"the disk of {place} is {space}"
    if has_pressure:
        cause += ". Pods are evicted (DiskPressure)"
    largest = [
        f"{claim.namespace}/{claim.name} ({amount_text('memory', used)})"
        for claim, used in sorted(used_by_claim.items(), key=lambda item: (-item[1], item[0]))
    ]
    remedy = "make room on that disk"
    if largest:
        remedy += ", or move a volume to another with `orchestra volume move`"
    if not folder:
        remedy += ". `orchestra image prune` deletes the unused images"
    return Problem(
        f"node/{node}/disk{folder}",
        Severity.PROBLEM if has_pressure else space.severity or Severity.NONE,
        f"{cause}. Its largest volumes are {abbreviate_names(largest)}" if largest else cause,
        remedy,
        subject=node_name(node),
        needs=(Right("", "nodes"),),
        quotes=(Right("", "persistentvolumes"),) if largest else (),
        redacted=cause,
    )


def claim_on_full_disk(claim: ObjectName, used_bytes: int | None, disk: Problem) -> Problem:
    """Tells the owner of a claim, who may not see nodes."""
    used = "" if used_bytes is None else f". It uses {amount_text('memory', used_bytes)}"
    return Problem(
        f"persistentvolumeclaim/{claim.name}/disk",
        Severity.PROBLEM,
        f"its disk is full, so writes fail{used}",
        "delete files in it, or have an administrator make room on that disk",
        subject=claim,
        caused_by=disk.id,
        needs=(Right("", "persistentvolumeclaims", claim.namespace),),
    )


def filling_volume(claim: ObjectName, space: Space, severity: Severity) -> Problem:
    """Reports a volume that has a size of its own."""
    return Problem(
        f"persistentvolumeclaim/{claim.name}/full",
        severity,
        f"it is {space}",
        f"delete files in it, or request more storage with `orchestra edit pvc {claim.name} -n "
        f"{claim.namespace}`",
        subject=claim,
    )
