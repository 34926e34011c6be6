"""Implements `orchestra events`, which lists or watches Events, oldest first, like `kubectl events`."""

from collections.abc import Sequence

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import ALL_NAMESPACES, NO_HEADERS, OUTPUT, Flag
from orchestra.cli.printing.output import parse_output_format
from orchestra.cli.printing.tables import TextTable
from orchestra.cli.resources.arguments import select_with_custom_kinds
from orchestra.cli.session import Session
from orchestra.objects.kinds import EVENT
from orchestra.objects.printers.description import event_interval, oldest_first
from orchestra.pb import core

_HEADER = ("LAST SEEN", "TYPE", "REASON", "OBJECT", "MESSAGE")


def _event_row(event: core.Event, now_ns: int, with_namespace: bool) -> list[str]:
    """Returns the table cells of one event."""
    involved = event.involvedObject
    row = [
        event_interval(event, now_ns),
        event.type,
        event.reason,
        f"{involved.kind}/{involved.name}",
        event.message.strip(),
    ]
    return [event.metadata.namespace, *row] if with_namespace else row


async def _field_selector_for(session: Session, target: str) -> str:
    """Returns the field selector for the TYPE/NAME of --for, or "" if that flag is not given."""
    if not target:
        return ""
    if target.count("/") != 1:
        raise UsageError("--for must be in resource/name form")
    selection = await select_with_custom_kinds(session, [target])
    kind, name = selection.targets[0]
    return f"involvedObject.kind={kind.kind},involvedObject.name={name}"


async def _events(session: Session) -> int:
    options = session.options
    session.reject_arguments()
    output = parse_output_format(options.output, headers=not options.no_headers)
    wanted_types = {event_type.lower() for event_type in options.types}
    if wanted_types - {"normal", "warning"}:
        raise UsageError("valid --types are Normal or Warning")
    fields = await _field_selector_for(session, getattr(options, "for"))
    listed = await session.client.list(EVENT, session.namespace, fields=fields)
    table = TextTable(
        (["NAMESPACE"] if options.all_namespaces else []) + list(_HEADER), headers=not options.no_headers
    )

    def of_wanted_types(events: Sequence[core.Event]) -> list[core.Event]:
        return [event for event in events if not wanted_types or event.type.lower() in wanted_types]

    def print_events(events: Sequence[core.Event]) -> None:
        if output.is_table:
            now = session.now_ns()
            session.write(table.text([_event_row(event, now, options.all_namespaces) for event in events]))
        else:
            session.write(output.text(events, as_list=not options.watch))

    events = oldest_first(of_wanted_types(listed.items))
    if events or not output.is_table:
        print_events(events)
    elif not options.watch:
        suffix = "" if options.all_namespaces else f" in {session.namespace} namespace."
        session.warn(f"No events found{suffix}")
    if options.watch:
        async with session.client.watch(
            EVENT, session.namespace, fields=fields, revision=listed.revision
        ) as watch:
            async for change in watch:
                if change.type != "DELETED" and change.obj is not None:
                    matching = of_wanted_types([change.obj])
                    if matching:
                        print_events(matching)
    return 0


COMMANDS = (
    Command(
        "events",
        "List events, oldest first.",
        "[--for TYPE/NAME] [--watch] [--types=Normal,Warning] [options]",
        (
            ALL_NAMESPACES,
            Flag("for", "List only the events of this resource (TYPE/NAME)."),
            NO_HEADERS,
            OUTPUT,
            Flag("types", "List only the events of these types (Normal, Warning).", type="list"),
            Flag("watch", "After the list, print new events as they happen.", "w", type="bool"),
        ),
        """
        orchestra events --for pod/web-5d4f8-x2x9p
        orchestra events --types=Warning -A -w
        """,
        _events,
        suits_blocking_client=lambda session: not session.options.watch,
    ),
)
