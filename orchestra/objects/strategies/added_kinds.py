"""The strategy that all custom resources share, whichever CustomResourceDefinition has added their kind.

A strategy holds the kind-specific rules of the API; `strategy.py` documents its attributes. The rules that
come from a particular definition, such as its schema, are in `orchestra.objects.custom`.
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
    # The fields of the metadata that a write of the `status` subresource may also change: none.
    metadata_writable_via_status = ()
    # The most strings, numbers, lists and other JSON values that one object may contain, at any depth. This
    # is the limit for parsing any JSON or YAML document. Most built-in kinds have a lower one.
    values_max = DOCUMENT_VALUES_MAX


STRATEGY = CustomStrategy()
