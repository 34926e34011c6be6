"""What a Registry needs to know of a kind that is defined while the process runs."""

from collections.abc import Mapping, Sequence

from orchestra.objects.kinds import AddedKind
from orchestra.objects.kinds.resources import Resource


class Defined:
    """One state of an added kind. `orchestra.objects.custom.Definition` makes it, and has the rules.

    A kind is only its names, and lasts. When its definition changes, a new Defined takes the old one's place.
    """

    kind: AddedKind
    # The forms that are served. There may be none.
    forms: Sequence[Resource]
    # Every form by its apiVersion, served or not, and the one in which objects are written.
    versions: Mapping[str, Resource]
    storage: Resource
