"""The version that Orchestra reports, at `/version` and in `kubeletVersion`, and its oldest peer."""

import re
from typing import Final

import orchestra

# The release of Kubernetes whose API Orchestra serves. See docs/development/next-kubernetes.md.
KUBERNETES_VERSION: Final = "1.37.2"
# The major and the minor number of one of Orchestra's versions.
Release = tuple[int, int]
# The oldest release whose masters, agents, spawners and clients run beside this one.
OLDEST_PEER: Final[Release] = (0, 7)
UPGRADE_ADVICE: Final = (
    "upgrade through each release in between, or stop the whole cluster and start it on the new release "
    "(see docs/how-to/upgrading.md#older-releases)"
)
_SEPARATOR: Final = "+orchestra."
# A semantic version such as v1.37.2+orchestra.0.7.0. Helm charts and operators ignore the part after the plus
# sign in comparisons.
REPORTED_VERSION: Final = f"v{KUBERNETES_VERSION}{_SEPARATOR}{orchestra.__version__}"


def orchestra_version_of(kubelet_version: str) -> str:
    """Extracts Orchestra's own version from a `kubeletVersion`. A bare version only loses its "v"."""
    return kubelet_version.rpartition(_SEPARATOR)[2].removeprefix("v")


def release_of(kubelet_version: str) -> Release:
    """Returns the release of a node's agent. A Node with none, or a simulated one, counts as up to date."""
    numbers = re.match(r"([0-9]{1,6})\.([0-9]{1,6})", orchestra_version_of(kubelet_version))
    return OWN_RELEASE if numbers is None else (int(numbers[1]), int(numbers[2]))


OWN_RELEASE: Final[Release] = release_of(REPORTED_VERSION)


def is_too_old(version: str) -> bool:
    """Whether a peer must be refused, by its `kubeletVersion` or its bare version, such as "0.7.0.dev0"."""
    return release_of(version) < OLDEST_PEER


def too_old_message(peer: str, version: str = "") -> str:
    """Returns why a peer is refused, and what to do about it.

    Args:
        peer: the sentence's subject, such as 'the agent of node "pi2"'.
        version: as for `is_too_old`, or empty if the peer does not tell it.
    """
    oldest = "{}.{}.0".format(*OLDEST_PEER)
    release = f"Orchestra {orchestra_version_of(version)}" if version else "an earlier release"
    problem = f"{peer} runs {release}, but {orchestra.__version__} runs only beside {oldest} or later"
    return f"{problem}: {UPGRADE_ADVICE}"
