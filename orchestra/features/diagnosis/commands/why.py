"""Implements `orchestra why`, which explains why a website or an application is down, or a pod gets no node.

The "subject" is what the user asks about: a URL, an object, or a manifest. Its answer has up to two parts:

- The "diagnosis" is a chain of causes, such as from a host name through a Service to a crashing container.
  The leader computes it.
- The "placement" (a `SchedulingResult`) says which nodes can take a pod, or the pods of a workload, and why
  the others cannot. This process computes it by simulating the scheduler, so that it also covers manifests
  that are not applied.

The output may suggest commands to run next. They must reach the same cluster and namespace, so the printing
functions get `session.cluster_flags` and `implicit_namespace`.
"""

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from orchestra.base.errors import (
    ApiError,
    BadRequest,
    Forbidden,
    Invalid,
    NotFound,
    OrchestraError,
    Reported,
    UsageError,
)
from orchestra.cli.command import Command
from orchestra.cli.errors import format_error
from orchestra.cli.flags import FILENAME, KUSTOMIZE, RECURSIVE, Flag
from orchestra.cli.printing.names import object_name
from orchestra.cli.printing.structured import FORMATTERS
from orchestra.cli.printing.tabs import printable
from orchestra.cli.resources.arguments import select_with_custom_kinds
from orchestra.cli.resources.files import expand_paths, load, set_namespaces
from orchestra.cli.resources.finding import filenames, find
from orchestra.cli.session import Session
from orchestra.features.diagnosis.commands.explanations.diagnosis import (
    Diagnosis,
    data_of_steps,
    diagnosis_lines,
    explain_seconds,
    ref_of,
    with_logs,
)
from orchestra.features.diagnosis.commands.explanations.hints import implicit_namespace, nearest_node_message
from orchestra.features.diagnosis.commands.explanations.names import find_by_name, not_found_hint
from orchestra.features.diagnosis.commands.explanations.printing import (
    answer_data,
    answer_text,
    summary_sentence,
)
from orchestra.features.diagnosis.commands.problems import ITEMS_MAX, problem_data, problem_lines
from orchestra.features.diagnosis.control.placement.admission import is_denied, validate_locally
from orchestra.features.diagnosis.control.placement.cluster_reader import ClusterReader
from orchestra.features.diagnosis.control.placement.query import SchedulingResult, explain_scheduling
from orchestra.features.diagnosis.model.guard import CheckGuard
from orchestra.objects.kinds import (
    CRON_JOB,
    JOB,
    NODE,
    PERSISTENT_VOLUME_CLAIM,
    POD,
    ApiObject,
    kind_named,
    kind_of,
)
from orchestra.objects.workloads.jobs import finished_condition
from orchestra.objects.workloads.pod_owners import WORKLOADS
from orchestra.pb import batch
from orchestra.pb.insight_v1_pb2 import BAD

# The exit code 1 is for an error or an unknown result, and 2 is for a usage error.
_EXIT_UNHEALTHY: Final = 3
_SUBJECTS_MAX: Final = 100
_SUMMARY_SECONDS: Final = 5.0
# Matches the start of a host name, an address or a URL. The names of some pods and resource types match too.
_LIKE_A_HOST: Final = re.compile(r"[^/]*[.:]|localhost(/|$)")


def _is_bare_name(words: Sequence[str]) -> bool:
    return len(words) == 1 and set("/,").isdisjoint(words[0]) and kind_named(words[0]) is None


async def _resolve_arguments(session: Session) -> list[ApiObject] | str:
    """Returns the objects that the arguments name, or the argument itself if it is a host name or a URL.

    An ambiguous argument counts as a host name only if no pod or resource type has that name.
    """
    words = session.arguments
    if not words:
        raise UsageError(
            "name a pod, an application, a host, an object such as deploy/web, or a manifest with -f FILE"
        )
    may_be_url = len(words) == 1 and _LIKE_A_HOST.match(words[0]) is not None
    if may_be_url and ":" in words[0].partition("/")[0]:
        return words[0]
    if _is_bare_name(words):
        try:
            return [await session.client.get(POD, session.namespace, words[0])]
        except (NotFound, Forbidden, BadRequest) as error:
            if may_be_url:
                return words[0]
            if named := await find_by_name(session, words[0]):
                return named
            raise Reported(
                [*format_error(error), printable(await not_found_hint(session, words[0]))]
            ) from None
    if may_be_url:
        try:
            # This raises UsageError unless the word is a resource type, built-in or custom.
            await select_with_custom_kinds(session, [words[0].partition("/")[0]])
        except UsageError:
            return words[0]
    found = await find(session, arguments=words, need_names=False, custom=True)
    found.raise_failures()
    if not found.objects:
        raise OrchestraError(f"no resources found in the namespace {session.namespace}")
    return found.objects


def _load_manifests(session: Session) -> dict[str, list[ApiObject]]:
    """Returns the objects of each file, without custom objects, whose pods the simulation cannot predict."""
    if session.arguments:
        raise UsageError("name either objects or files, not both")
    by_file = {}
    for name in expand_paths(filenames(session), session.options.recursive):
        loaded = load([name], custom=True)
        if loaded.problems:
            raise Reported(loaded.problems)
        # Custom objects are loaded as dictionaries.
        objects = [obj for obj in loaded.objects if not isinstance(obj, dict)]
        set_namespaces(objects, session.settings.namespace, session.settings.is_namespace_explicit)
        by_file["the manifest" if name == "-" else name] = objects
    return by_file


async def _as_applied(session: Session, cluster: ClusterReader, obj: ApiObject) -> ApiObject:
    """Returns a manifest's object as `apply` would store it, with its defaults.

    A pod is returned in that form only if it exists and `apply` would leave it unchanged. For any other pod,
    `obj` itself is returned, so that the simulation schedules it as a new pod.
    """
    metadata = obj.metadata
    is_pod = kind_of(obj) is POD
    metadata.ClearField("resourceVersion")
    if not metadata.name and metadata.generateName:
        metadata.name = f"{metadata.generateName}new"
    try:
        applied, outcome = await session.client.apply(obj, dry_run=True)
    except (Forbidden, NotFound, Invalid) as error:
        # The server has refused the dry run. Fill in the defaults locally if the user lacks the permission,
        # if the namespace is missing, or for a pod, whose immutable fields may have changed.
        if not (is_pod or is_denied(error) or isinstance(error, NotFound)):
            raise
        applied = validate_locally(obj)
        # A pod that the server has not compared with the stored one counts as new.
        outcome = "created"
        # If the object exists, keep its uid, by which the simulation finds the pods that it owns.
        for stored in await cluster.stored(kind_of(obj), metadata.namespace):
            if stored.metadata.name == metadata.name:
                applied.metadata.uid = stored.metadata.uid
    return obj if is_pod and outcome != "unchanged" else applied


async def _simulate_manifests(session: Session) -> tuple[list[SchedulingResult], ClusterReader]:
    """Returns the placement of each pod and workload in the files of -f."""
    by_file = _load_manifests(session)
    cluster = ClusterReader(session, manifests=[obj for each in by_file.values() for obj in each])
    objects: list[ApiObject] = []
    # The file of each object, by the object's id().
    files: dict[int, str] = {}
    for name, file_objects in by_file.items():
        for obj in filter(_makes_pods, file_objects):
            if len(objects) == _SUBJECTS_MAX:
                raise UsageError(f"why explains at most {_SUBJECTS_MAX} pods and workloads at once")
            objects.append(await _as_applied(session, cluster, obj))
            files[id(objects[-1])] = name
    if not objects:
        raise OrchestraError("the manifests have no pod and no workload")
    return await _simulate_scheduling(session, cluster, objects, files), cluster


def _makes_pods(obj: ApiObject) -> bool:
    return kind_of(obj) in (POD, *WORKLOADS)


async def _simulate_scheduling(
    session: Session, cluster: ClusterReader, objects: Sequence[ApiObject], files: dict[int, str]
) -> list[SchedulingResult]:
    """Returns the placement of each pod or workload. `files` maps an object's id() to its manifest file."""
    # `may_write` allows dry-run creates of pods, which show what admission does to them.
    results = await explain_scheduling(cluster, objects, files, may_write=True)
    for index, result in enumerate(results):
        if result.hidden and result.fits is False:
            # The simulation is incomplete, so also show the real scheduler's Event about the pod that gets no
            # node. Its message names the node that comes closest to fitting.
            pending_pod = result.answer.pod
            results[index] = replace(result, event=await nearest_node_message(session, pending_pod))
    known = {node.metadata.name for node in await cluster.stored(NODE)}
    unknown = sorted(set(session.options.node) - known)
    if cluster.may_list(NODE) and unknown:
        raise OrchestraError(f'there is no node "{unknown[0]}"')
    return results


class _SubjectAnswer(NamedTuple):
    """The answer about one subject."""

    # The kind, the namespace and the name. A URL has the kind "URL".
    subject: tuple[str, str, str]
    # It has no steps for a manifest, or if the master gave no diagnosis of a pod or a workload.
    diagnosis: Diagnosis
    # None unless the subject is a pod or a workload.
    placement: SchedulingResult | None = None
    # Whether the user has named just an application, and so asks about its health and not about scheduling.
    is_application: bool = False
    is_manifest: bool = False

    @property
    def is_good(self) -> bool | None:
        """Whether the subject is healthy, or None if that is unknown. It decides the exit code."""
        if self.diagnosis.steps:
            return not self.diagnosis.is_unhealthy
        fits = None if self.placement is None else self.placement.fits
        # An object that runs is not known to be healthy just because it has its nodes.
        return fits if self.is_manifest or not fits else None

    def shows_placement(self, session: Session) -> bool:
        """Whether the text says anything about scheduling."""
        if self.placement is None:
            return False
        if session.options.node or not self.diagnosis.steps:
            return True
        asked = self.placement.asked
        # No node would help a Job that has ended.
        if self.placement.fits is False and not (isinstance(asked, batch.Job) and finished_condition(asked)):
            return True
        is_failing_job = self.subject[0] in (JOB.kind, CRON_JOB.kind) and self.diagnosis.steps[0].state == BAD
        return not (self.is_application or is_failing_job)

    def text(self, session: Session) -> str:
        """Returns the diagnosis, the placement, or both, whichever shows what is wrong."""
        chain = "\n".join(diagnosis_lines(self.diagnosis, session.namespace, session.cluster_flags)) + "\n"
        if self.placement is None or not self.shows_placement(session):
            return chain
        placement = answer_text(self.placement, implicit_namespace(session), session.options.node)
        if not self.diagnosis.has_remarks:
            return placement
        if self.placement.fits and not session.options.node:
            return f"{summary_sentence(self.placement)}\n\n{chain}"
        # Besides scheduling, the diagnosis may blame a container or an unhealthy PersistentVolumeClaim. The
        # placement does not explain those, so then both parts are shown.
        has_other_cause = any(
            step.container or (step.ref.kind == "PersistentVolumeClaim" and step.state == BAD)
            for step in self.diagnosis.steps
        )
        answer = self.placement.answer
        if has_other_cause and answer.holds and not answer.advice and not session.options.node:
            # No node is at fault.
            return f"{summary_sentence(self.placement)}\n\n{chain}"
        return f"{placement}\n{chain}" if has_other_cause else placement

    def data(self, session: Session) -> dict[str, object]:
        """Returns the item of `-o json` and `-o yaml`."""
        data: dict[str, object] = dict(zip(("kind", "namespace", "name"), self.subject, strict=True))
        if self.placement is not None:
            data = answer_data(self.placement, implicit_namespace(session))
        return {
            **data,
            "diagnosis": data_of_steps(self.diagnosis, session.cluster_flags),
            "problems": list(map(problem_data, self.diagnosis.problems)),
        }


def _subject_of(obj: ApiObject) -> tuple[str, str, str]:
    return kind_of(obj).kind, obj.metadata.namespace, obj.metadata.name


async def _diagnose(session: Session, obj: ApiObject, cluster: ClusterReader) -> Diagnosis:
    try:
        explanation = await session.client.explain(ref_of(obj), timeout=explain_seconds(session))
    except ApiError as error:
        # A pod or a workload still has its placement to show.
        if not _makes_pods(obj):
            raise
        cluster.note(f"Only the placement of {object_name(obj)} was examined: {error.message}")
        return Diagnosis()
    if not explanation.steps:
        raise OrchestraError(
            f"{object_name(obj)} has no explanation: ask about a host, an Ingress, a Gateway, a route, "
            "a Service, a workload, a pod, a claim or a node"
        )
    return await with_logs(session, explanation)


async def _answer_all(session: Session) -> tuple[list[_SubjectAnswer], ClusterReader]:
    if filenames(session):
        results, cluster = await _simulate_manifests(session)
        return [
            _SubjectAnswer(_subject_of(each.asked), Diagnosis(), each, is_manifest=True) for each in results
        ], cluster
    named = await _resolve_arguments(session)
    cluster = ClusterReader(session)
    if isinstance(named, str):
        try:
            explanation = await session.client.explain_url(named, timeout=explain_seconds(session))
        except NotFound as error:
            raise OrchestraError(error.message) from None
        return [_SubjectAnswer(("URL", "", named), await with_logs(session, explanation))], cluster
    if len(named) > _SUBJECTS_MAX:
        raise UsageError(f"why explains at most {_SUBJECTS_MAX} objects at once")
    workloads = list(filter(_makes_pods, named))
    results = []
    checks = CheckGuard(passes=(OrchestraError,), quotes_errors=True)
    with checks.guard("the scheduling"):
        results = await _simulate_scheduling(session, cluster, workloads, files={}) if workloads else []
    placements = {id(each.asked): each for each in results}
    diagnoses = await session.gather(_diagnose(session, obj, cluster) for obj in named)
    for name, failure in checks.failures.items():
        if not all(each.steps for each in diagnoses):
            raise OrchestraError(f"the check of {name} {failure}")
        session.warn(printable(f"Warning: the check of {name} {failure}"))
    pairs = zip(named, diagnoses, strict=True)
    is_application = _is_bare_name(session.arguments) and kind_of(named[0]) is not POD
    answers = [
        _SubjectAnswer(_subject_of(obj), found, placements.get(id(obj)), is_application)
        for obj, found in pairs
    ]
    return answers, cluster


async def _cluster_problem_lines(session: Session, namespace: str) -> list[str]:
    """Returns the problems that no chain of causes leads to, such as a failed backup."""
    try:
        summary = await session.client.summary(namespace, problems=ITEMS_MAX, timeout=_SUMMARY_SECONDS)
    except ApiError as error:
        return [f"The cluster's other problems were not checked: {error.message}"]
    problems = [each for each in summary.problems if not each.subject.namespace and not each.is_quiet]
    return ["", "The cluster also reports:", *problem_lines(problems, session)] if problems else []


async def _why(session: Session) -> int:
    options = session.options
    if options.output and options.output not in FORMATTERS:
        raise UsageError("--output must be 'yaml' or 'json'")
    items, cluster = await _answer_all(session)
    notes = list(cluster.notes)
    if options.output:
        data = [item.data(session) for item in items]
        session.write(FORMATTERS[options.output]({"items": data, "notes": notes}))
    elif not options.quiet:
        text = "\n\n".join(item.text(session) for item in items)
        if notes and any(item.shows_placement(session) for item in items):
            text += "\n" + "".join(f"Note: {note}\n" for note in notes)
        # An object's content must not control the terminal.
        session.write(printable(text))
        kind, namespace, _ = items[0].subject
        has_wide_subject = items[0].is_application or kind in (NODE.kind, PERSISTENT_VOLUME_CLAIM.kind)
        if has_wide_subject and all(item.is_good for item in items):
            session.warn_all(await _cluster_problem_lines(session, namespace))
    verdicts = {item.is_good for item in items}
    if False in verdicts:
        return _EXIT_UNHEALTHY
    return 1 if None in verdicts else 0


COMMANDS = (
    Command(
        "why",
        "Explain why an application or a website is down, from the host name through the Service and its "
        "port to the container's last log lines. For pods, workloads, and manifests that are not applied "
        "yet, also explain node by node where the scheduler puts them, and find the smallest change that "
        "lets them run. It changes nothing. The exit code is 3 if the subject has a problem or is not "
        "ready, or if a pod of a manifest would get no node.",
        "(NAME | HOST | URL | TYPE/NAME | TYPE NAME | -f FILE) [options]",
        (
            FILENAME,
            Flag("node", "Show only this node. It may be repeated.", type="list"),
            Flag("output", "The output format: json or yaml.", "o"),
            Flag("quiet", "Print nothing, and only set the exit code.", "q", type="bool"),
            KUSTOMIZE,
            RECURSIVE,
        ),
        """
        # An application, a Compose service or project, a pod or a node
        orchestra why shop
        orchestra why shop.example.com
        orchestra why service/web
        orchestra why web-5d4f8-x2x9p
        orchestra why deploy/web
        # Apply a manifest only if all its replicas would get a node
        orchestra why -f web.yaml && orchestra apply -f web.yaml
        """,
        _why,
    ),
)
