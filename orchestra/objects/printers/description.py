"""Builds the output of `orchestra describe`, in the format of `kubectl describe`.

The command line creates a `Description`, has the printer for the object's kind fill it, and then aligns and
prints the collected lines.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime

from orchestra.objects.printers.ages import time_since
from orchestra.pb import core, meta

_HIDDEN_ANNOTATIONS = ("kubectl.kubernetes.io/last-applied-configuration",)
_ANNOTATION_CHARS_MAX = 140
# The last second of the year 9999, which is the latest time that `datetime` can represent.
_SECONDS_MAX = 253_402_300_799


class Description:
    """Collects the lines of one object's description. Tabs separate the cells of a line.

    In all methods, `level` is the depth of indentation, at two spaces per level.
    """

    def __init__(self, now_ns: int) -> None:
        # The current time in nanoseconds since the Unix epoch, for computing ages.
        self.now_ns = now_ns
        # The lines, grouped into sections. Columns are aligned within a section, but not across sections.
        self.sections: list[list[str]] = [[]]

    def line(self, text: str, level: int = 0) -> None:
        self.sections[-1].append("  " * level + text)

    def field(self, name: str, value: object, level: int = 0) -> None:
        """Adds `Name:   value`. Further lines of a multi-line value are aligned with its first line."""
        first, *rest = str(value).split("\n")
        self.line(f"{name}:\t{first}", level)
        for more in rest:
            self.line(f"\t{more}", level)

    def values(self, name: str, values: Sequence[str], level: int = 0) -> None:
        """Adds a name and its values, one value per line, or `<none>` if there are no values."""
        self.line(f"{name}:\t{values[0] if values else '<none>'}", level)
        for value in values[1:]:
            self.line(f"\t{value}")

    def labels(self, name: str, values: Mapping[str, str], level: int = 0) -> None:
        """Adds a name and a map, with one `key=value` per line."""
        self.values(name, [f"{key}={values[key]}" for key in sorted(values)], level)

    def annotations(self, values: Mapping[str, str], level: int = 0) -> None:
        """Adds the annotations, except the last applied configuration. Long lines are truncated."""
        lines: list[str] = []
        for key in sorted(set(values) - set(_HIDDEN_ANNOTATIONS)):
            value = values[key].removesuffix("\n")
            if len(key) + len(": ") + len(value) > _ANNOTATION_CHARS_MAX or "\n" in value:
                lines.append(f"{key}:")
                width = _ANNOTATION_CHARS_MAX - 2
                lines += [
                    "  " + (part[:width] + "..." if len(part) > width else part) for part in value.split("\n")
                ]
            else:
                lines.append(f"{key}: {value}")
        self.values("Annotations", lines, level)

    def name_and_namespace(self, metadata: meta.ObjectMeta) -> None:
        """Adds the object's name, and its namespace if it has one."""
        self.field("Name", metadata.name)
        if metadata.namespace:
            self.field("Namespace", metadata.namespace)

    def metadata(self, metadata: meta.ObjectMeta) -> None:
        """Adds the object's name, namespace, labels and annotations."""
        self.name_and_namespace(metadata)
        self.labels("Labels", metadata.labels)
        self.annotations(metadata.annotations)

    def controlled_by(self, metadata: meta.ObjectMeta) -> None:
        """Adds the controlling owner, such as `ReplicaSet/web-5d4`, if the object has one."""
        owner = next((owner for owner in metadata.ownerReferences if owner.controller), None)
        if owner is not None:
            self.field("Controlled By", f"{owner.kind}/{owner.name}")

    def title(self, text: str) -> None:
        """Adds an empty line and an underlined title."""
        self.line("")
        self.line(text)
        self.line("====")

    def table(self, header: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
        """Adds a table with an underlined header, indented by one level."""
        self.line("\t".join(header), level=1)
        self.line("\t".join("-" * len(name) for name in header), level=1)
        for row in rows:
            self.line("\t".join(row), level=1)

    def conditions(self, rows: Iterable[tuple[str, str, str]]) -> None:
        """Adds a table of conditions, if there are any. Each row is a type, a status and a reason."""
        # The trailing space is part of kubectl's format.
        cells = [(f"{type_} ", status, reason) for type_, status, reason in rows]
        if cells:
            self.line("Conditions:")
            self.table(("Type", "Status", "Reason"), cells)

    def events(self, events: Sequence[core.Event]) -> None:
        """Adds a table of Events, oldest first."""
        if not events:
            self.line("Events:\t<none>")
            return
        self.sections.append([])
        self.line("Events:")
        self.line("Type\tReason\tAge\tFrom\tMessage", level=1)
        self.line("----\t------\t----\t----\t-------", level=1)
        for event in oldest_first(events):
            message = event.message.strip().replace("\n", " ")
            if event.involvedObject.fieldPath:
                message = f"{event.involvedObject.fieldPath}: {message}"
            source = event.source.component or event.reportingComponent
            interval = event_interval(event, self.now_ns)
            self.line(f"{event.type}\t{event.reason}\t{interval}\t{source}\t{message}", level=1)


def timestamp_text(time: meta.Time) -> str:
    """Formats a time as `describe` shows it: `Mon, 02 Jan 2006 15:04:05 +0000`."""
    seconds = min(max(time.seconds, 0), _SECONDS_MAX)
    return datetime.fromtimestamp(seconds, UTC).strftime("%a, %d %b %Y %H:%M:%S +0000")


def event_interval(event: core.Event, now_ns: int) -> str:
    """Returns an Event's age, such as `5s`, or `5s (x3 over 2m)` if it has occurred several times."""
    first = time_since(event.eventTime if event.HasField("eventTime") else event.firstTimestamp, now_ns)
    if event.HasField("series"):
        return f"{time_since(event.series.lastObservedTime, now_ns)} (x{event.series.count} over {first})"
    if event.count > 1:
        return f"{time_since(event.lastTimestamp, now_ns)} (x{event.count} over {first})"
    return first


def oldest_first(events: Iterable[core.Event]) -> list[core.Event]:
    """Sorts Events by their last occurrence. Most times are whole seconds, so resourceVersion breaks ties."""
    return sorted(events, key=lambda event: (_last_seen(event), int(event.metadata.resourceVersion or 0)))


def _last_seen(event: core.Event) -> tuple[int, int]:
    """Returns when an Event last occurred, as (seconds, nanoseconds)."""
    times = (
        event.series.lastObservedTime,
        event.lastTimestamp,
        event.eventTime,
        event.firstTimestamp,
        event.metadata.creationTimestamp,
    )
    return next(((time.seconds, time.nanos) for time in times if time.seconds), (0, 0))
