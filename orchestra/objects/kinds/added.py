"""Describes a CustomResourceDefinition to the `Registry` of served kinds."""

from collections.abc import Mapping, Sequence

from orchestra.objects.kinds import AddedKind
from orchestra.objects.kinds.resources import Resource


class KindDefinition:
    """The API versions of a custom kind, according to one revision of its CustomResourceDefinition.

    A subclass in `orchestra.objects.custom.definition` sets these attributes, and adds the validation rules.
    When the CustomResourceDefinition changes, a new instance replaces this one in the registry.
    """

    # Successive KindDefinitions share one AddedKind if only their versions or schemas differ.
    kind: AddedKind
    # The versions with `served: true`; there may be none.
    served_versions: Sequence[Resource]
    # Every version by its apiVersion, whether it is served or not.
    versions: Mapping[str, Resource]
    # The storage version, in which objects are written.
    storage: Resource
