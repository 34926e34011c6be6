"""Prints the description of an object: what `describe` shows."""

from collections.abc import Sequence

from orchestra.cli.printing.tables import printer_of
from orchestra.cli.printing.tabs import align, printable
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.printers.description import Description
from orchestra.pb import core


def describe(
    obj: ApiObject, related: Sequence[ApiObject], events: Sequence[core.Event] | None, now_ns: int
) -> str:
    """Returns the description of an object.

    `related` holds the other objects that its kind asks for. `events` is None if they were not asked for.
    """
    strategy = printer_of(kind_of(obj))
    out = Description(now_ns)
    strategy.describe(out, obj, related)
    if events is not None and (
        strategy.describes_events == "always" or (strategy.describes_events == "if any" and events)
    ):
        out.events(events)
    return text_of(out)


def text_of(description: Description) -> str:
    """The lines of a description, aligned."""
    sections = ("\n".join(map(printable, lines)) for lines in description.sections)
    return "\n".join(align(section) for section in sections if section) + "\n"
