"""Encodes a scrape in Prometheus' text format, with prometheus-client."""

from collections.abc import Iterator, Mapping
from itertools import groupby
from typing import NamedTuple

from prometheus_client import ProcessCollector, generate_latest
from prometheus_client.core import GaugeMetricFamily, HistogramMetricFamily, Metric

from orchestra.aio.prometheus.families import Family
from orchestra.base.steps import batches

# How many series are encoded in one step. For histograms, that takes a few milliseconds.
_SERIES_PER_STEP = 20


def encode_in_pieces(
    families: Mapping[str, Family], timestamp: float | None, has_process_metrics: bool
) -> Iterator[bytes]:
    """Yields the text in pieces that each take little time."""
    for name, family in families.items():
        # One of the library's families has the same label names in all its series.
        runs = groupby(family.series, key=lambda series: series.labels.keys())
        parts = (part for _, run in runs for part in batches(run, _SERIES_PER_STEP))
        for index, part in enumerate(parts):
            text = generate_latest(_Part(name, family._replace(series=part), timestamp))
            help_line, type_line, samples = text.split(b"\n", 2)
            if index == 0:
                # `_Part` passes a counter off as a gauge.
                type_line = type_line.rpartition(b" ")[0] + b" " + family.kind.encode()
                yield help_line + b"\n" + type_line + b"\n"
            yield samples
    if has_process_metrics:
        yield generate_latest(ProcessCollector(registry=None))


class _Part(NamedTuple):
    """A collector for prometheus-client, with some series of one family."""

    name: str
    family: Family
    timestamp: float | None

    def collect(self) -> list[Metric]:
        kind, help_, series = self.family
        label_names = list(series[0].labels)
        if kind == "histogram":
            histograms = HistogramMetricFamily(self.name, help_, labels=label_names)
            for labels, total, buckets in series:
                histograms.add_metric([labels[key] for key in label_names], buckets, total, self.timestamp)
            return [histograms]
        # Counters too, because the library would append `_total` to names such as `kubelet_evictions`.
        gauges = GaugeMetricFamily(self.name, help_, labels=label_names)
        for labels, value, _ in series:
            gauges.add_metric([labels[key] for key in label_names], value, self.timestamp)
        return [gauges]
