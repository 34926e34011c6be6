"""The kinds that one API server has now, and the forms in which it serves them."""

import re
from collections.abc import Callable, Sequence

from orchestra.base.errors import AlreadyExists, BadRequest
from orchestra.objects.kinds import KINDS, Kind
from orchestra.objects.kinds.added import Defined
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
    """Finds resources by group, version and plural, and tells its followers of kinds that come and go.

    version: grows at each change, so that what is derived from the registry can be cached by it.
    """

    def __init__(self) -> None:
        self.version = 0
        self._followers: list[Callable[[], None]] = []
        self._defined: dict[Kind, Defined] = {}
        self._set(KINDS, built_in())

    def find(self, group: str, version: str, plural: str) -> Resource | None:
        """The resource that a path of the REST API names, None if there is none."""
        return self._by_path.get((group, version, plural))

    def named(self, api_version: str, kind: str) -> Resource | None:
        """The resource that a manifest or an owner reference names, None if there is none."""
        return self._by_type.get((api_version, kind))

    def resources(self) -> Sequence[Resource]:
        """All served forms in the order of discovery: by group, the preferred version first, by name."""
        return self._resources

    def stored(self) -> Sequence[Kind]:
        """The kinds that are stored: the built-in ones, and then the added ones."""
        return self._kinds

    def definition(self, kind: Kind) -> Defined | None:
        """What defines an added kind now; None for a built-in kind, and for one that is removed."""
        return self._defined.get(kind)

    def add(self, defined: Defined) -> None:
        """Serves a custom kind. A second call for the same kind replaces its forms, and ends its watches.

        Raises: AlreadyExists if another kind has one of the names.
        """
        kind = defined.kind
        others = [one for one in self._resources if one.stored is not kind]
        taken = {(one.group, name) for one in others for name in (one.plural, one.kind)}
        taken.update((one.stored.group, one.stored.plural) for one in others)
        if not taken.isdisjoint({(kind.group, kind.plural), (kind.group, kind.kind)}):
            raise AlreadyExists(
                f'{kind.resource} cannot be added: its names are taken in the group "{kind.group}"'
            )
        self._defined[kind] = defined
        self._set((*KINDS, *self._defined), (*others, *defined.forms))

    def remove(self, kind: Kind) -> None:
        """Stops serving an added kind. Its objects stay in the store, and are back if it is added again.

        Raises: BadRequest for a built-in kind.
        """
        if kind.is_built_in:
            raise BadRequest(f"{kind.resource} are built in, and cannot be removed")
        if self._defined.pop(kind, None) is not None:
            kinds = [one for one in self._kinds if one is not kind]
            self._set(kinds, [one for one in self._resources if one.stored is not kind])

    def follow(self, changed: Callable[[], None]) -> Callable[[], None]:
        """Calls `changed` after each change. It must not block. Returns a function that ends the calls."""
        self._followers.append(changed)
        return lambda: self._followers.remove(changed)

    def _set(self, kinds: Sequence[Kind], resources: Sequence[Resource]) -> None:
        self._kinds = tuple(kinds)
        self._resources = tuple(sorted(resources, key=_place_in_discovery))
        self._by_path = {(one.group, one.version, one.plural): one for one in self._resources}
        self._by_type = {(one.api_version, one.kind): one for one in self._resources}
        self.version += 1
        for changed in tuple(self._followers):
            changed()


def _place_in_discovery(resource: Resource) -> tuple[int, str, tuple[int, int, int], str, str]:
    group = resource.group
    rank = GROUP_ORDER.index(group) if group in GROUP_ORDER else len(GROUP_ORDER)
    return rank, group, version_rank(resource.version), resource.version, resource.plural


def version_rank(version: str) -> tuple[int, int, int]:
    """Orders versions as Kubernetes prefers them: v2, v1, v2beta1, v1beta2, v1alpha1, any other name."""
    parts = re.fullmatch(r"v(\d+)(?:(beta|alpha)(\d+))?", version)
    if parts is None:
        return 3, 0, 0
    return (None, "beta", "alpha").index(parts[2]), -int(parts[1]), -int(parts[3] or 0)
