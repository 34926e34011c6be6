"""Sets the default values of an object of any kind, before it is validated and stored."""

from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject, ObjectT, kind_of
from orchestra.objects.strategies.strategy import strategy_of


def set_defaults(obj: ApiObject) -> None:
    """Fills in, in place, the fields that a manifest leaves out. Doing so twice changes nothing."""
    strategy_of(kind_of(obj)).set_defaults(obj)


def with_defaults(obj: ObjectT) -> ObjectT:
    """Returns a copy with this release's defaults. A stored object may lack newer ones."""
    copy = copy_of(obj)
    set_defaults(copy)
    return copy
