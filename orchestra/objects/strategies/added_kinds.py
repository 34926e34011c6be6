"""What all custom kinds have in common. `orchestra.objects.custom` has the rules of each."""

from orchestra.objects.kinds import ApiObject
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.syntax.tree import VALUES_MAX


class CustomStrategy(Strategy[ApiObject]):
    """Any change outside of the metadata is a new generation, unless it is one of a status subresource."""

    has_generation = True
    update_needs_version = True
    status_metadata = ()
    values_max = VALUES_MAX


STRATEGY = CustomStrategy()
