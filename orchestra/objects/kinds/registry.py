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
    Cost: a change costs as much as the changed kind has forms, however many kinds there are.
    """

    def __init__(self) -> None:
        self.version = 1
        self._followers: dict[object, Callable[[Kind], None]] = {}
        self._forms: dict[Kind, tuple[Resource, ...]] = {}
        self._defined: dict[Kind, Defined] = {}
        self._by_group: dict[str, dict[Resource, None]] = {}
        self._by_path: dict[tuple[str, str, str], Resource] = {}
        self._by_type: dict[tuple[str, str], Resource] = {}
        # By group and plural, and by group and kind.
        self._by_plural: dict[tuple[str, str], Kind] = {}
        self._by_kind: dict[tuple[str, str], Kind] = {}
        self._resources: Sequence[Resource] | None = None
        for kind in KINDS:
            self._enter(kind, tuple(one for one in built_in() if one.stored is kind))

    def __contains__(self, kind: Kind) -> bool:
        return kind in self._forms

    def find(self, group: str, version: str, plural: str) -> Resource | None:
        """The resource that a path of the REST API names, None if there is none."""
        return self._by_path.get((group, version, plural))

    def named(self, api_version: str, kind: str) -> Resource | None:
        """The resource that a manifest or an owner reference names, None if there is none."""
        return self._by_type.get((api_version, kind))

    def in_group(self, group: str, kind: str) -> Kind | None:
        """The stored kind of this name, in whichever versions it is served. None if there is none."""
        return self._by_kind.get((group, kind))

    def resources(self, group: str | None = None) -> Sequence[Resource]:
        """The served forms in the order of discovery: by group, the preferred version first, by name."""
        if group is not None:
            return sorted(self._by_group.get(group, ()), key=_place_in_discovery)
        if self._resources is None:
            self._resources = tuple(sorted(self._by_path.values(), key=_place_in_discovery))
        return self._resources

    def definition(self, kind: Kind) -> Defined | None:
        """What defines an added kind now; None for a built-in kind, and for one that is removed."""
        return self._defined.get(kind)

    def stored(self) -> Sequence[Kind]:
        """The kinds that are stored: the built-in ones, and then the added ones."""
        return tuple(self._forms)

    def add(self, defined: Defined) -> None:
        """Serves a custom kind. A second call for the same kind replaces its forms, and ends its watches.

        Raises: AlreadyExists if another kind has one of the names.
        """
        kind = defined.kind
        group = defined.kind.group
        holders = self._by_plural.get((group, kind.plural)), self._by_kind.get((group, kind.kind))
        if any(holder not in (None, kind) for holder in holders):
            raise AlreadyExists(
                f'{kind.resource} cannot be added: its names are taken in the group "{group}"'
            )
        if kind in self._forms:
            self._leave(kind)
        self._defined[kind] = defined
        self._enter(kind, tuple(defined.forms))
        self._changed(kind)

    def remove(self, kind: Kind) -> None:
        """Stops serving an added kind. Its objects stay in the store, and are back if it is added again.

        Raises: BadRequest for a built-in kind.
        """
        if kind.is_built_in:
            raise BadRequest(f"{kind.resource} are built in, and cannot be removed")
        if kind in self._forms:
            self._leave(kind)
            del self._forms[kind], self._defined[kind]
            self._changed(kind)

    def follow(self, changed: Callable[[Kind], None]) -> Callable[[], object]:
        """Calls `changed` with each kind that was added, replaced or removed. It must not block.

        Returns a function that ends the calls.
        """
        self._followers[key := object()] = changed
        return lambda: self._followers.pop(key)

    def _enter(self, kind: Kind, forms: tuple[Resource, ...]) -> None:
        self._forms[kind] = forms
        for group in _groups(kind, forms):
            self._by_plural[group, kind.plural] = self._by_kind[group, kind.kind] = kind
        for one in forms:
            self._by_group.setdefault(one.group, {})[one] = None
            self._by_path[one.group, one.version, one.plural] = self._by_type[one.api_version, one.kind] = one

    def _leave(self, kind: Kind) -> None:
        forms = self._forms[kind]
        for group in _groups(kind, forms):
            del self._by_plural[group, kind.plural], self._by_kind[group, kind.kind]
        for one in forms:
            self._by_path.pop((one.group, one.version, one.plural), None)
            self._by_type.pop((one.api_version, one.kind), None)
            del self._by_group[one.group][one]
            if not self._by_group[one.group]:
                del self._by_group[one.group]

    def _changed(self, kind: Kind) -> None:
        self._resources = None
        self.version += 1
        for changed in tuple(self._followers.values()):
            changed(kind)


def _groups(kind: Kind, forms: Sequence[Resource]) -> list[str]:
    return sorted({kind.group, *(form.group for form in forms)})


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
