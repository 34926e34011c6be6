"""Reads Prometheus' text format, for the tests of metrics."""

import re

_SAMPLE = re.compile(r'([a-zA-Z_:][\w:]*)(?:\{((?:\w+="(?:\\.|[^"\\])*",?)*)\})? (\S+)')


class Scrape:
    """The samples of one response. Like Prometheus, it refuses a response that has a series twice."""

    def __init__(self, text: str) -> None:
        self.samples: list[tuple[str, dict[str, str], float]] = []
        series = set()
        for line in text.splitlines():
            if line.startswith("#"):
                continue
            matched = _SAMPLE.fullmatch(line)
            assert matched, line
            labels = dict(re.findall(r'(\w+)="((?:\\.|[^"\\])*)"', matched[2] or ""))
            identity = matched[1], frozenset(labels.items())
            assert identity not in series, line
            series.add(identity)
            self.samples.append((matched[1], labels, float(matched[3])))

    @property
    def names(self) -> set[str]:
        return {name for name, _, _ in self.samples}

    def total(self, metric: str, /, **wanted: str) -> float:
        """Returns the sum of a metric's samples that have these labels."""
        return sum(
            value
            for name, labels, value in self.samples
            if name == metric and wanted.items() <= labels.items()
        )

    def values_of(self, metric: str, label: str) -> set[str]:
        return {labels[label] for name, labels, _ in self.samples if name == metric}
