"""The version that Orchestra reports to Kubernetes clients, at `/version` and in `kubeletVersion`."""

import re
from typing import Final

import orchestra

# The release of Kubernetes whose API Orchestra serves. See docs/development/next-kubernetes.md.
KUBERNETES_VERSION: Final = "1.37.2"
# The major and the minor number of one of Orchestra's versions.
Release = tuple[int, int]
_SEPARATOR: Final = "+orchestra."
# A semantic version such as v1.37.2+orchestra.0.7.0. Helm charts and operators ignore the part after the plus
# sign in comparisons.
REPORTED_VERSION: Final = f"v{KUBERNETES_VERSION}{_SEPARATOR}{orchestra.__version__}"


def orchestra_version_of(kubelet_version: str) -> str:
    """Extracts Orchestra's own version from a node's `kubeletVersion`.

    Up to Orchestra 0.4.0, that field held only Orchestra's version, such as "v0.4.0".
    """
    return kubelet_version.rpartition(_SEPARATOR)[2].removeprefix("v")


def release_of(kubelet_version: str) -> Release:
    """Returns the release of a node's agent. A Node with none, or a simulated one, counts as up to date."""
    numbers = re.match(r"([0-9]{1,6})\.([0-9]{1,6})", orchestra_version_of(kubelet_version))
    return OWN_RELEASE if numbers is None else (int(numbers[1]), int(numbers[2]))


OWN_RELEASE: Final[Release] = release_of(REPORTED_VERSION)
