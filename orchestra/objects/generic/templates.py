"""Finds the pod template in an object of any kind."""

from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.pb import core


def template_of(obj: ApiObject) -> core.PodTemplateSpec | None:
    """The pod template of an object, None for a kind that has none."""
    return strategy_of(kind_of(obj)).pod_template(obj)
