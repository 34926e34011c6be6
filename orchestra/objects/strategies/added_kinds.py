"""The strategy that all custom resources share, whichever CustomResourceDefinition has added their kind.

The rules that come from a particular definition, such as its schema, are in `orchestra.objects.custom`.
"""

from orchestra.objects.kinds import ApiObject
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.syntax.tree import DOCUMENT_VALUES_MAX


class CustomStrategy(Strategy[ApiObject]):
    """The strategy for custom resources.

    A change outside of `metadata` increments the generation, unless it is made through `/status`.
    """

    has_generation = True
    update_requires_resource_version = True
    metadata_writable_via_status = ()
    # The limit for parsing any JSON or YAML document. Most built-in kinds have a lower one.
    values_max = DOCUMENT_VALUES_MAX


STRATEGY = CustomStrategy()
