"""The kinds that one API server has now, and the forms in which it serves them."""

import re
from collections.abc import Sequence

from orchestra.objects.kinds.resources import Resource, built_in

# Kubernetes' order of groups in discovery. A client takes the first resource that has an ambiguous name.
GROUP_ORDER = (
    "",
    "apiregistration.k8s.io",
    "apps",
    "events.k8s.io",
    "authentication.k8s.io",
    "authorization.k8s.io",
    "autoscaling",
    "batch",
    "certificates.k8s.io",
    "networking.k8s.io",
    "policy",
    "rbac.authorization.k8s.io",
    "storage.k8s.io",
    "admissionregistration.k8s.io",
    "apiextensions.k8s.io",
    "scheduling.k8s.io",
    "coordination.k8s.io",
    "node.k8s.io",
    "discovery.k8s.io",
    "resource.k8s.io",
    "flowcontrol.apiserver.k8s.io",
)


class Registry:
    """Finds resources by group, version and plural.

    version: grows at each change, so that what is derived from the registry can be cached by it.
    """

    def __init__(self) -> None:
        self.version = 0
        self._resources = tuple(sorted(built_in(), key=_place_in_discovery))
        self._by_path = {(one.group, one.version, one.plural): one for one in self._resources}

    def find(self, group: str, version: str, plural: str) -> Resource | None:
        """The resource that a path of the REST API names, None if there is none."""
        return self._by_path.get((group, version, plural))

    def resources(self) -> Sequence[Resource]:
        """All served forms in the order of discovery: by group, the preferred version first, by name."""
        return self._resources


def _place_in_discovery(resource: Resource) -> tuple[int, str, tuple[int, int, int], str, str]:
    group = resource.group
    rank = GROUP_ORDER.index(group) if group in GROUP_ORDER else len(GROUP_ORDER)
    return rank, group, _version_rank(resource.version), resource.version, resource.plural


def _version_rank(version: str) -> tuple[int, int, int]:
    """Orders versions as Kubernetes prefers them: v2, v1, v2beta1, v1beta2, v1alpha1, any other name."""
    parts = re.fullmatch(r"v(\d+)(?:(beta|alpha)(\d+))?", version)
    if parts is None:
        return 3, 0, 0
    return (None, "beta", "alpha").index(parts[2]), -int(parts[1]), -int(parts[3] or 0)
