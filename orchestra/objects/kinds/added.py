"""The interface through which a master's registry of served kinds sees a CustomResourceDefinition."""

from collections.abc import Mapping, Sequence

from orchestra.objects.kinds import AddedKind
from orchestra.objects.kinds.resources import Resource


class KindDefinition:
    """The API versions of a custom kind, according to one revision of its CustomResourceDefinition.

    A subclass in `orchestra.objects.custom.definition` sets these attributes, and adds the validation rules.
    When the CustomResourceDefinition changes, a new instance replaces this one in the registry.
    """

    # Identifies the custom kind, without a version or a schema. All revisions of the definition share it.
    kind: AddedKind
    # The versions that are served, if any. A `Resource` describes the kind in one API version.
    forms: Sequence[Resource]
    # Every version by its apiVersion, whether it is served or not.
    versions: Mapping[str, Resource]
    # The storage version, in which objects are written.
    storage: Resource
