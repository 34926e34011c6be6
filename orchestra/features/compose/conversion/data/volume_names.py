"""Relates claims to the names that Docker gives volumes: a volume's `name`, or else PROJECT_KEY."""

from typing import Final

from orchestra.features.compose.conversion.labels import dns_name, label_value
from orchestra.features.compose.project import Project
from orchestra.objects import names
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.workloads.replica_claims import IDENTITY

# On the claim of a volume with a name of its own: that name.
VOLUME_NAME: Final = "orchestra.dev/compose-volume-name"


def claim_name(volume_name: str) -> str:
    """Returns the claim's name for a volume with an explicit name. It is the same in every project."""
    return volume_name if names.dns_subdomain(volume_name) is None else dns_name(volume_name)


def has_own_name(project: Project, key: str) -> bool:
    """Whether a volume's name is independent of the project, so that other projects may use it too."""
    volume = project.model["volumes"][key]
    default = f"{project.name}_{key}"
    return volume.get("external", False) or volume.get("name", default) != default


def has_volume_name(claim: ApiObject, volume_name: str) -> bool:
    """Whether a claim of any project holds the volume of this name."""
    annotations = claim.metadata.annotations
    kind, _, value = annotations.get(IDENTITY, "").partition(":")
    if kind == "name":
        # An earlier release has not recorded the exact name.
        return annotations.get(VOLUME_NAME, volume_name) == volume_name and value == claim_name(volume_name)
    project = volume_name.removesuffix(f"_{value}")
    is_of_project = project != volume_name and label_value(project) == claim.metadata.labels.get(
        PROJECT_LABEL
    )
    return kind == "volume" and is_of_project
