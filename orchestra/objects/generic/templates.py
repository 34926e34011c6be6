"""Finds the pod template in an object of any kind."""

from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.pb import core


def template_of(obj: ApiObject) -> core.PodTemplateSpec | None:
    """Returns the pod template inside an object, or None if its kind has none."""
    return strategy_of(kind_of(obj)).pod_template(obj)
