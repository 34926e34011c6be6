"""Formats the output of `orchestra describe`.

Each kind's strategy writes the fields into a Description, with tabs between labels and values. This module
adds the events, and aligns the text.
"""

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

    `related` has the other objects that the description mentions, such as a node's pods. `events` is None if
    the user has turned them off.
    """
    printer = printer_of(kind_of(obj))
    out = Description(now_ns)
    printer.describe(out, obj, related)
    when = printer.describes_events
    if events is not None and (when == "always" or (when == "if any" and events)):
        out.events(events)
    return format_description(out)


def format_description(description: Description) -> str:
    """Returns a description's text. Each of its sections, a list of lines, gets its own column widths."""
    # An object's content must not control the terminal.
    sections = ("\n".join(map(printable, lines)) for lines in description.sections)
    return "\n".join(align(section) for section in sections if section) + "\n"
