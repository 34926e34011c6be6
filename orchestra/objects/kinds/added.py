"""Describes a CustomResourceDefinition to the registry, the API server's table of served kinds."""

from collections.abc import Mapping, Sequence

from orchestra.objects.kinds import AddedKind
from orchestra.objects.kinds.resources import Resource


class KindDefinition:
    """The API versions of a custom kind, according to one revision of its CustomResourceDefinition.

    A subclass in `orchestra.objects.custom.definition` sets these attributes, and adds the validation rules.
    When the CustomResourceDefinition changes, a new instance replaces this one in the registry.
    """

    # The custom kind's group and names, such as example.com and Widget. It is "added" at run time, as opposed
    # to built in. Successive KindDefinitions share one AddedKind if only their versions or schemas differ.
    kind: AddedKind
    # The versions with `served: true`; there may be none. A `Resource` describes the kind in one API version.
    forms: Sequence[Resource]
    # Every version by its apiVersion, whether it is served or not.
    versions: Mapping[str, Resource]
    # The storage version, in which objects are written.
    storage: Resource
