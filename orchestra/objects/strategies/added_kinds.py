"""The rules of the kinds that are added while a master runs: those of metadata, and no others."""

from orchestra.objects.kinds import ApiObject
from orchestra.objects.strategies.strategy import Strategy

STRATEGY = Strategy[ApiObject]()
