"""The data of a scrape."""

from collections.abc import Mapping, Sequence
from typing import Literal, NamedTuple

Kind = Literal["gauge", "counter", "histogram"]


class Series(NamedTuple):
    labels: Mapping[str, str]
    # For a histogram, the sum of the observed values.
    value: float
    # A histogram's upper bounds, each with its cumulative count.
    buckets: Sequence[tuple[str, float]] = ()


class Family(NamedTuple):
    kind: Kind
    help: str
    series: list[Series]
