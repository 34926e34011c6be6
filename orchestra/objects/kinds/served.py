"""Custom kinds and their objects as an API client sees them: in one served version, with JSON content.

The client library and the command line do not read CustomResourceDefinitions. They get a kind's names from a
master in the gRPC message `api.ServedKind`, and leave defaulting and validation to the master.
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
            number=0,  # A kind's value in the protobuf enum `Kind`, which lists only built-in kinds.
            kind=served.kind,
            plural=served.plural,
            api_version=served.api_version,
            namespaced=served.namespaced,
            short_names=tuple(served.short_names),
            categories=tuple(served.categories),
            scalable="scale" in served.subresources,
        )
        self.served = served
        # The command line caches the kind's parsed OpenAPI schema here, to validate objects in a dry run.
        self.schema: Any = None
        self.singular = served.singular or served.kind.lower()

    def new(self) -> "ParsedObject":
        return ParsedObject(self, meta.ObjectMeta(), {})


class ParsedObject:
    """A custom object with `metadata` and a kind, so that code for objects of any kind can handle it.

    `content` has the object's top-level JSON fields other than apiVersion, kind and metadata.
    """

    __slots__ = ("content", "custom_kind", "metadata")

    def __init__(self, kind: CustomKind, metadata: meta.ObjectMeta, content: dict[str, Any]) -> None:
        self.custom_kind = kind
        self.metadata = metadata
        self.content = content


_KindOrResourceT = TypeVar("_KindOrResourceT", Kind, "Resource")


def served_named(served: Iterable[_KindOrResourceT], word: str) -> _KindOrResourceT | None:
    """Finds a kind by a name that a user has typed, such as `widgets.example.com` or `Widget.v1.example.com`.

    As with kubectl, a prefix of the group is enough, and a short name (like `po` for pods) counts only if no
    other name fits. Of equally good matches, the first one wins. Returns None if nothing matches.
    """
    name, _, qualifier = word.partition(".")
    lowered = name.lower()
    qualifier = qualifier.lower()

    matches = []
    for candidate in served:
        # The ways in which the part after the dot can match, the best first.
        group_matches = [
            qualifier == f"{candidate.version}.{candidate.group}",
            qualifier == candidate.group != "",
            candidate.group.startswith(qualifier),
        ]
        is_full_name = lowered in (candidate.plural, candidate.singular, candidate.kind.lower())
        if any(group_matches) and (is_full_name or lowered in candidate.short_names):
            # A lower rank is better. The last element prefers a name in its exact letter case.
            rank = (
                group_matches.index(True),
                not is_full_name,
                name not in (candidate.kind, candidate.plural),
            )
            matches.append((rank, candidate))
    return min(matches, key=lambda pair: pair[0])[1] if matches else None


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
    # Event is served in two groups, and its `group` names only the core group.
    return frozenset({"events.k8s.io", *(kind.group for kind in KINDS)})
