"""The result of a benchmark, beside its reference."""

import json
from collections.abc import Sequence
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Figure:
    """One measured result of a benchmark."""

    name: str
    # For a latency, this is its p50.
    value: float
    unit: str
    p99: float | None = None
    # The name of a reference that was measured in the same run.
    anchor: str = ""
    anchor_value: float | None = None
    notes: dict[str, float | int | str] = field(default_factory=dict)

    def as_json(self) -> str:
        """One line of JSON."""
        shown: dict[str, object] = {"name": self.name, "value": round(self.value, 3), "unit": self.unit}
        if self.p99 is not None:
            shown["p99"] = round(self.p99, 3)
        if self.anchor:
            shown["anchor"] = self.anchor
            shown["anchor_value"] = None if self.anchor_value is None else round(self.anchor_value, 3)
        return json.dumps(shown | self.notes)

    def as_text(self) -> str:
        """One line of text."""
        tail = f"  p99 {self.p99:.1f}" if self.p99 is not None else ""
        beside = (
            f"  ({self.anchor}: {self.anchor_value:.1f})"
            if self.anchor and self.anchor_value is not None
            else ""
        )
        notes = "".join(f"  {key} {value}" for key, value in self.notes.items())
        digits = 3 if self.unit == "ratio" else 1
        return f"{self.name:28} {self.value:10.{digits}f} {self.unit:10}{tail}{beside}{notes}"


class Incomplete(RuntimeError):
    """A part of a benchmark has failed. `figures` are those that it has measured all the same."""

    def __init__(self, why: str, figures: list[Figure]) -> None:
        super().__init__(why)
        self.figures = figures


def percentile(values: Sequence[float], share: float) -> float:
    """The smallest value that is not exceeded by at least `share` of all values."""
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, max(0, -int(-share * len(ordered) // 1) - 1))]


def latency(
    name: str, values_ms: Sequence[float], *, anchor: str = "", anchor_value: float | None = None
) -> Figure:
    """The figure of a latency: p50, p99, and the number of samples."""
    return Figure(
        name,
        percentile(values_ms, 0.5),
        "ms",
        percentile(values_ms, 0.99),
        anchor,
        anchor_value,
        {"n": len(values_ms)},
    )
