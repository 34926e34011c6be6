"""Gives an object of any kind the defaults that its strategy defines."""

from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.strategies.strategy import strategy_of


def set_defaults(obj: ApiObject) -> None:
    """Fills in, in place, the fields that a manifest leaves out. Doing so twice changes nothing."""
    strategy_of(kind_of(obj)).set_defaults(obj)
