"""Implements `orchestra get`, which prints and watches objects, like `kubectl get`.

The server stores each kind in one API version. If the user asks for another version, as with
`hpa.v1.autoscaling`, this module converts the objects with that version's view.
"""

from collections.abc import AsyncIterator, Sequence
from typing import TYPE_CHECKING, Final

from orchestra.base.errors import Expired, NotFound, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import (
    ALL_NAMESPACES,
    FIELD_SELECTOR,
    FILENAME,
    KUSTOMIZE,
    NO_HEADERS,
    OUTPUT,
    RECURSIVE,
    SELECTOR,
    SHOW_MANAGED_FIELDS,
    Flag,
)
from orchestra.cli.printing.output import OutputFormat, parse_output_format
from orchestra.cli.printing.tables import TableOptions, TablePrinter
from orchestra.cli.resources.arguments import Selection, select_with_custom_kinds, views_named
from orchestra.cli.resources.finding import FoundObjects, check_arguments, filenames, find, request_namespace
from orchestra.cli.session import Session
from orchestra.cli.standard_output import make_private
from orchestra.objects.kinds import SECRET, ApiObject, Kind, kind_of
from orchestra.objects.workloads.scale_to_zero import ASLEEP, waking_replicas

if TYPE_CHECKING:
    from orchestra.client import WatchEvent

# The hint about sleeping workloads names at most this many.
_SLEEPING_NAMES_MAX: Final = 5
# A command with more arguments uses asyncio, so that its requests run concurrently.
_SHORT_READ_ARGUMENTS_MAX: Final = 4


def _table_options(
    session: Session, output: OutputFormat, *, with_kind: bool, namespaced: bool
) -> TableOptions:
    options = session.options
    return TableOptions(
        wide=output.name == "wide",
        headers=not options.no_headers,
        with_namespace=options.all_namespaces and namespaced,
        with_kind=with_kind or options.show_kind,
        show_labels=options.show_labels,
        label_columns=tuple(options.label_columns),
    )


def _sorted_by(expression: str, objects: Sequence[ApiObject]) -> list[ApiObject]:
    """Sorts objects by the JSONPath expression of --sort-by, if there is one."""
    if not expression:
        return list(objects)
    from orchestra.cli.printing.columns import sort_by
    from orchestra.cli.printing.structured import manifest

    return [objects[index] for index in sort_by(expression, [manifest(obj) for obj in objects])]


def _in_requested_versions(
    session: Session, output: OutputFormat, objects: Sequence[ApiObject]
) -> Sequence[ApiObject]:
    """Converts objects to the views that the arguments name. `-o name` needs no conversion."""
    views = {} if output.name == "name" else views_named(session.arguments)
    return [views[kind_of(obj)].from_stored(obj) if kind_of(obj) in views else obj for obj in objects]


def _no_resources_message(session: Session, kinds: Sequence[Kind]) -> str:
    if session.options.all_namespaces or not any(kind.namespaced for kind in kinds):
        return "No resources found"
    return f"No resources found in {session.settings.namespace} namespace."


def _print_tables(
    session: Session, output: OutputFormat, found: FoundObjects, kinds: Sequence[Kind], with_kind: bool
) -> None:
    """Prints a table for each kind, separated by blank lines."""
    now = session.now_ns()
    table_count = 0
    for kind in kinds:
        objects = [obj for obj in found.objects if kind_of(obj) is kind]
        if not objects:
            continue
        if table_count:
            session.write("\n")
        table_count += 1
        table = TablePrinter(
            kind, _table_options(session, output, with_kind=with_kind, namespaced=kind.namespaced)
        )
        session.write(table.text(_sorted_by(session.options.sort_by, objects), now))
    if not table_count and not found.failures and not session.options.ignore_not_found:
        session.warn(_no_resources_message(session, kinds))
    asleep = [obj for obj in found.objects if ASLEEP in obj.metadata.annotations]
    if asleep and not session.options.no_headers:
        _print_sleeping_hint(session, asleep)


def _print_sleeping_hint(session: Session, objects: Sequence[ApiObject]) -> None:
    """Names the workloads that sleep (are scaled to zero) on standard error, unless --quiet is given.

    The table cannot show that they are asleep, because scripts expect kubectl's columns. There they look like
    any workload with 0 replicas.
    """
    from orchestra.objects.validation.workload.scale_to_zero import SCALE_TO_ZERO_KINDS

    names = [
        f"{kind_of(obj).kind.lower()}/{obj.metadata.name}"
        for obj in objects
        if kind_of(obj) in SCALE_TO_ZERO_KINDS and waking_replicas(obj)
    ]
    if names:
        more = f" and {len(names) - _SLEEPING_NAMES_MAX} more" if len(names) > _SLEEPING_NAMES_MAX else ""
        session.hint(f"Asleep until the next connection: {', '.join(names[:_SLEEPING_NAMES_MAX])}{more}")


async def _get(session: Session) -> int:
    options = session.options
    if options.raw:
        from orchestra.cli.verbs.get_raw import get_raw

        return await get_raw(session)
    output = parse_output_format(
        options.output,
        headers=not options.no_headers,
        managed_fields=options.show_managed_fields,
        template=options.template,
    )
    selection = (
        Selection() if filenames(session) else await select_with_custom_kinds(session, session.arguments)
    )
    if not filenames(session) and not session.arguments:
        raise UsageError('you must specify the type of resource to get: see "orchestra api-resources"')
    if len(selection.kinds) == 1:
        view = views_named(session.arguments).get(selection.kinds[0])
        if view:
            # The server needs the field names of the stored version, and the user gave those of the view.
            options.field_selector = view.stored_selector(options.field_selector)
    if options.watch or options.watch_only:
        return await _watch(session, output, selection)
    found = await find(session, need_names=False, custom=True)
    if options.ignore_not_found:
        found.ignore_missing()
    if output.is_table:
        kinds = selection.kinds or tuple(dict.fromkeys(map(kind_of, found.objects)))
        # Names get their kind as a prefix if the arguments ask for several kinds, as `get all` does.
        _print_tables(session, output, found, kinds, with_kind=selection.has_several_kinds or len(kinds) > 1)
    elif found.objects or (found.as_list and not selection.targets):
        # If the command line asks for a list, as `get pods` does, even 0 or 1 objects are printed as a List,
        # unless the arguments name objects and all of those are missing.
        objects = _sorted_by(options.sort_by, _in_requested_versions(session, output, found.objects))
        output.write(session.out, objects, as_list=found.as_list)
    found.raise_failures()
    return 0


def _suits_blocking_client(session: Session) -> bool:
    """Whether the command makes so few requests that it can run without asyncio, which is slow to import."""
    options = session.options
    streams = options.watch or options.watch_only or options.raw
    return not (streams or filenames(session) or len(session.arguments) > _SHORT_READ_ARGUMENTS_MAX)


async def _watch_events(
    session: Session, kind: Kind, name: str, revision: int | None
) -> "AsyncIterator[WatchEvent]":
    options = session.options
    fields = f"metadata.name={name}" if name else options.field_selector
    async with session.client.watch(
        kind,
        request_namespace(kind, session.namespace),
        labels=options.selector,
        fields=fields,
        revision=revision,
    ) as watch:
        async for event in watch:
            yield event


class _WatchPrinter:
    """Prints the objects of a watch, as rows of a table or in a format of -o."""

    def __init__(self, session: Session, output: OutputFormat, kind: Kind) -> None:
        self._session = session
        self._output = output
        if kind is SECRET and not output.is_table:
            make_private(session.out)
        self._table = TablePrinter(
            kind, _table_options(session, output, with_kind=False, namespaced=kind.namespaced)
        )

    def show(self, objects: Sequence[ApiObject], event: str = "ADDED") -> None:
        """Prints objects. `event` is the type of the watch event that brought them."""
        shows_event_type = self._session.options.output_watch_events
        if self._output.is_table:
            leading_cells = (event,) if shows_event_type else ()
            self._session.write(
                self._table.text(objects, self._session.now_ns(), leading_cells=leading_cells)
            )
            return
        for obj in _in_requested_versions(self._session, self._output, objects):
            if shows_event_type and self._output.name in ("json", "yaml", "kyaml"):
                from orchestra.cli.printing.structured import json_text, manifest
                from orchestra.objects.syntax.kyaml_writer import kyaml_text
                from orchestra.objects.syntax.yaml_writer import yaml_text

                data = {"type": event, "object": manifest(obj, managed_fields=self._output.managed_fields)}
                if self._output.name == "yaml":
                    self._session.write("---\n" + yaml_text(data))
                else:
                    self._session.write(json_text(data) if self._output.name == "json" else kyaml_text(data))
                continue
            self._session.write("---\n" if self._output.name == "yaml" else "")
            self._output.write(self._session.out, [obj], as_list=False)
            if self._output.name == "jsonpath":
                self._session.write("\n")


async def _watch(session: Session, output: OutputFormat, selection: Selection) -> int:
    """Prints the current objects of one kind, or one object, and then each change."""
    options = session.options
    if filenames(session):
        raise UsageError("-w goes with a type or a name, not with -f")
    if len(selection.kinds) != 1 or len(selection.targets) > 1:
        raise UsageError("you may only specify a single resource type or name with -w")
    if options.sort_by:
        raise UsageError("--watch and --sort-by exclude each other: rows are printed as they come")
    check_arguments(session, selection, need_names=False)
    kind = selection.kinds[0]
    name = selection.targets[0][1] if selection.targets else ""
    printer = _WatchPrinter(session, output, kind)
    # The resourceVersion that the named object had when it was last fetched.
    fetched_version: str | None = None
    # The resourceVersion, as a number, after which the watch starts.
    revision: int | None
    while True:
        if name:
            obj = await session.client.get(kind, request_namespace(kind, session.namespace), name)
            if obj.metadata.resourceVersion != fetched_version:
                fetched_version = obj.metadata.resourceVersion
                revision = int(fetched_version or 0)
                initial = [obj]
            else:
                # The last watch failed with Expired, and the object has not changed, so a watch from its
                # resourceVersion would fail again. Without a revision, the watch starts at the present, with
                # an ADDED event for the object, which is skipped below.
                revision = None
                initial = []
        else:
            listed = await session.client.list(
                kind,
                request_namespace(kind, session.namespace),
                labels=options.selector,
                fields=options.field_selector,
            )
            revision = listed.revision
            initial = listed.items
        if not options.watch_only and initial:
            printer.show(initial)
        try:
            async for event in _watch_events(session, kind, name, revision):
                # Only a BOOKMARK event has no object.
                if event.obj is None:
                    continue
                is_repeat = event.type == "ADDED" and event.obj.metadata.resourceVersion == fetched_version
                if not is_repeat:
                    printer.show([event.obj], event.type)
        except Expired:
            # The missed changes are compacted: list everything again and watch from there.
            continue
        except NotFound:
            # The server does not serve the kind any more, as after its CustomResourceDefinition is deleted.
            return 0
        return 0


COMMANDS = (
    Command(
        "get",
        "Display one or many resources.",
        "(TYPE [NAME...] | TYPE/NAME... | -f FILE) [options]",
        (
            ALL_NAMESPACES,
            FIELD_SELECTOR,
            FILENAME,
            KUSTOMIZE,
            RECURSIVE,
            SELECTOR,
            OUTPUT,
            NO_HEADERS,
            SHOW_MANAGED_FIELDS,
            Flag("ignore-not-found", "Do not fail if an object does not exist.", type="bool"),
            Flag("label-columns", "Labels to show as columns.", "L", type="list"),
            Flag("output-watch-events", "With -w, show the type of each event.", type="bool"),
            Flag("raw", "Send an HTTP GET to this proxy path of a pod or a service, and print the response."),
            Flag("show-kind", "Show names with their kind.", type="bool"),
            Flag("show-labels", "Show all labels in the last column.", type="bool"),
            Flag(
                "template",
                "The template for -o go-template or jsonpath, or its file for -o go-template-file or "
                "jsonpath-file. Without -o, it is a Go template.",
            ),
            Flag("sort-by", "Sort by the value at a path (.metadata.creationTimestamp)."),
            Flag("watch", "After printing the table, watch for changes.", "w", type="bool"),
            Flag("watch-only", "Watch for changes without printing the table first.", type="bool"),
        ),
        """
        # The pods of the namespace
        orchestra get pods
        # Everything, with more columns
        orchestra get all -A -o wide
        # One deployment as yaml
        orchestra get deploy web -o yaml
        # Pods by label, as they change
        orchestra get po -l app=web -w
        # Only names and nodes
        orchestra get pods -o custom-columns=NAME:.metadata.name,NODE:.spec.nodeName
        # A page of a service, through the master
        orchestra get --raw /api/v1/namespaces/default/services/web:80/proxy/healthz
        """,
        _get,
        suits_blocking_client=_suits_blocking_client,
    ),
)
