"""Gives an object of any kind the defaults that its strategy defines."""

from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject, ObjectT, kind_of
from orchestra.objects.strategies.strategy import strategy_of


def set_defaults(obj: ApiObject) -> None:
    """Fills in, in place, the fields that a manifest leaves out. Doing so twice changes nothing."""
    strategy_of(kind_of(obj)).set_defaults(obj)


def with_defaults(obj: ObjectT) -> ObjectT:
    """A copy with the defaults of this version. An object that an older one has stored may lack some."""
    copy = copy_of(obj)
    set_defaults(copy)
    return copy
