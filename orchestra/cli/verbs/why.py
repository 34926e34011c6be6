"""`orchestra why` explains where the scheduler puts a pod, or why nowhere, and what would let it run."""

from dataclasses import replace
from typing import Final

from orchestra.base.errors import Forbidden, Invalid, NotFound, OrchestraError, Reported, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import FILENAME, RECURSIVE, Flag
from orchestra.cli.printing.structured import STRUCTURED
from orchestra.cli.printing.tabs import printable
from orchestra.cli.printing.words import object_name
from orchestra.cli.resources.files import expand, load, set_namespaces
from orchestra.cli.resources.finding import filenames, find
from orchestra.cli.session import Session
from orchestra.cli.why.hints import named_namespace, nearest_event
from orchestra.cli.why.printing import data_of, text_of
from orchestra.control.why.admitting import checked_here, is_denied
from orchestra.control.why.asking import Result, ask
from orchestra.control.why.reading import Reading
from orchestra.objects.kinds import NODE, POD, ApiObject, kind_named, kind_of
from orchestra.objects.workloads.makers import WORKLOADS

# The exit code if a pod gets no node. 1 and 2 mean, as for every command, that there is no answer.
NO_NODE: Final = 3
_ASKED_MAX: Final = 100


async def _named(session: Session) -> list[ApiObject]:
    words = session.words
    if not words:
        raise UsageError("name a pod, a workload such as deploy/web, or a manifest with -f FILE")
    if len(words) == 1 and "/" not in words[0] and kind_named(words[0]) is None:
        words = ["pod", *words]
    found = await find(session, words=words, need_names=False)
    found.raise_failures()
    for obj in found.objects:
        if kind_of(obj) not in (POD, *WORKLOADS):
            raise OrchestraError(f"{object_name(obj)} is not a pod, and makes no pods")
    if not found.objects:
        raise OrchestraError(f"no resources found in the namespace {session.namespace}")
    return found.objects


def _manifests(session: Session) -> dict[str, list[ApiObject]]:
    """Returns the objects of each file. Custom objects make no pods themselves, and so are left out."""
    if session.words:
        raise UsageError("name either objects or files, not both")
    by_file = {}
    for name in expand(filenames(session), session.options.recursive):
        loaded = load([name], custom=True)
        if loaded.problems:
            raise Reported(loaded.problems)
        objects = [obj for obj in loaded.objects if not isinstance(obj, dict)]
        set_namespaces(objects, session.settings.namespace, session.settings.namespace_given)
        by_file["the manifest" if name == "-" else name] = objects
    return by_file


async def _as_applied(session: Session, reading: Reading, obj: ApiObject) -> ApiObject:
    """Returns a workload as `apply` would leave it. A pod that differs from the stored one is a new one."""
    its, is_pod = obj.metadata, kind_of(obj) is POD
    its.ClearField("resourceVersion")
    if not its.name and its.generateName:
        its.name = f"{its.generateName}new"
    try:
        applied, outcome = await session.client.apply(obj, dry_run=True)
    except (Forbidden, NotFound, Invalid) as error:
        if not (is_pod or is_denied(error) or isinstance(error, NotFound)):
            raise
        applied, outcome = checked_here(obj), "created"
        for stored in await reading.stored(kind_of(obj), its.namespace):
            if stored.metadata.name == its.name:
                applied.metadata.uid = stored.metadata.uid
    return obj if is_pod and outcome != "unchanged" else applied


async def _results(session: Session) -> tuple[list[Result], Reading]:
    files: dict[int, str] = {}
    if not filenames(session):
        objects, reading = await _named(session), Reading(session)
    else:
        by_file, objects = _manifests(session), []
        reading = Reading(session, [obj for each in by_file.values() for obj in each])
        for name, written in by_file.items():
            for obj in written:
                if kind_of(obj) in (POD, *WORKLOADS) and len(objects) <= _ASKED_MAX:
                    objects.append(await _as_applied(session, reading, obj))
                    files[id(objects[-1])] = name
        if not objects:
            raise OrchestraError("the manifests have no pod and no workload")
    if len(objects) > _ASKED_MAX:
        raise UsageError(f"why explains at most {_ASKED_MAX} pods and workloads at once")
    results = await ask(reading, objects, files, may_write=True)
    for index, result in enumerate(results):
        if result.hidden and result.fits is False:
            results[index] = replace(result, event=await nearest_event(session, result.answer.pod))
    return results, reading


async def _why(session: Session) -> int:
    options = session.options
    if options.output and options.output not in STRUCTURED:
        raise UsageError("--output must be 'yaml' or 'json'")
    results, reading = await _results(session)
    known = {node.metadata.name for node in await reading.stored(NODE)}
    if reading.may_list(NODE) and (unknown := sorted(set(options.node) - known)):
        raise OrchestraError(f'there is no node "{unknown[0]}"')
    namespace, notes = named_namespace(session), list(reading.notes)
    if options.output:
        items = [data_of(result, namespace) for result in results]
        session.write(STRUCTURED[options.output]({"items": items, "notes": notes}))
    elif not options.quiet:
        text = "\n\n".join(text_of(result, namespace, options.node) for result in results)
        session.write(printable(text + "\n" * bool(notes) + "".join(f"Note: {note}\n" for note in notes)))
    verdicts = {result.fits for result in results}
    return NO_NODE if False in verdicts else int(None in verdicts)


COMMANDS = (
    Command(
        "why",
        "Explain, node by node, where the scheduler puts a pod or why it puts it nowhere, and find the "
        "smallest change that lets it run. It takes pods, workloads, and manifests that are not applied yet, "
        "and changes nothing. The exit code is 0 if every pod has or would get a node, and 3 if not.",
        "(POD | TYPE/NAME | TYPE NAME | -f FILE) [options]",
        (
            FILENAME,
            Flag("node", "Show only this node. It may be repeated.", shape="list"),
            Flag("output", "json or yaml.", "o"),
            Flag("quiet", "Print nothing.", "q", shape="bool"),
            RECURSIVE,
        ),
        """
        orchestra why web-5d4f8-x2x9p
        orchestra why deploy/web
        # Apply a manifest only if all its replicas would get a node
        orchestra why -f web.yaml && orchestra apply -f web.yaml
        """,
        _why,
    ),
)
