"""Custom kinds and their objects as a caller of the API sees them: in one served version, as plain JSON.

A caller has no registry. It learns the names of a kind from a master, and leaves the rules to it.
"""

from collections.abc import Iterable
from functools import cache
from typing import TYPE_CHECKING, Any, TypeVar

from orchestra.objects.kinds import BY_NAME, KINDS, Kind
from orchestra.pb import meta

if TYPE_CHECKING:
    from orchestra.objects.kinds.resources import Resource
    from orchestra.pb import api_v1_custom_pb2 as api


class CustomKind(Kind["ParsedObject"]):
    """One served version of a custom kind."""

    is_built_in = False
    verbs = ("delete", "deletecollection", "get", "list", "patch", "create", "update", "watch")

    def __init__(self, served: "api.ServedKind") -> None:
        super().__init__(
            0,
            served.kind,
            served.plural,
            served.api_version,
            namespaced=served.namespaced,
            short_names=tuple(served.short_names),
            categories=tuple(served.categories),
            scalable="scale" in served.subresources,
        )
        self.served = served
        # The compiled schema, once a caller has needed it.
        self.schema: Any = None
        self.singular = served.singular or served.kind.lower()

    def new(self) -> "ParsedObject":
        return ParsedObject(self, meta.ObjectMeta(), {})


class ParsedObject:
    """A custom object with `metadata` and a kind, so that code for objects of any kind can handle it.

    content: all its other fields but apiVersion and kind.
    """

    __slots__ = ("content", "custom_kind", "metadata")

    def __init__(self, kind: CustomKind, metadata: meta.ObjectMeta, content: dict[str, Any]) -> None:
        self.custom_kind = kind
        self.metadata = metadata
        self.content = content


N = TypeVar("N", Kind, "Resource")


def served_named(served: Iterable[N], word: str) -> N | None:
    """The first of the served forms that a user names: `wg`, `widgets.example.com`, `Widget.v1.example.com`.

    As with kubectl, the beginning of a group is enough, and a short name counts only if no other name fits.
    """
    name, _, where = word.partition(".")
    lowered = name.lower()
    where = where.lower()

    fitting = []
    for one in served:
        places = [
            where == f"{one.version}.{one.group}",
            where == one.group != "",
            one.group.startswith(where),
        ]
        is_long = lowered in (one.plural, one.singular, one.kind.lower())
        if any(places) and (is_long or lowered in one.short_names):
            fitting.append(((places.index(True), not is_long, name not in (one.kind, one.plural)), one))
    return min(fitting, key=lambda pair: pair[0])[1] if fitting else None


def is_custom(manifest: Any) -> bool:
    """Whether a manifest names a type that only a CustomResourceDefinition can define."""
    api_version = manifest.get("apiVersion")
    kind = manifest.get("kind")
    if not (isinstance(api_version, str) and isinstance(kind, str) and kind):
        return False
    group, _, version = api_version.partition("/")
    return "." in group and bool(version) and not (kind in BY_NAME and group in _built_in_groups())


@cache
def _built_in_groups() -> frozenset[str]:
    return frozenset({"events.k8s.io", *(kind.group for kind in KINDS)})
