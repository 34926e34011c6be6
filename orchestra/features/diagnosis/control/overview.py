"""Serves one call of Insight.Overview, the stream behind the dashboard's front page and `orchestra doctor`.

It filters the publisher's state by the caller's permissions and request, and sends the differences from what
the caller has already received.

The overview has a summary and three lists: nodes, applications and volume claims. A "window" is the requested
page of a list. The summary's problems come from BAD items, from the findings of masters, nodes and volumes,
and from the periodic checks of Ingresses, Gateways, routes and Services.
"""

import time
from collections import Counter
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing
from itertools import takewhile
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from orchestra.base.errors import BadRequest
from orchestra.control.scheduling.formatting import as_sentence
from orchestra.features.diagnosis.control import cards
from orchestra.features.diagnosis.control.cluster_index import UNREACHABLE, EntryList
from orchestra.features.diagnosis.control.permissions import MEMBERS, CallerPermissions
from orchestra.features.diagnosis.control.publisher import OverviewPublisher
from orchestra.features.diagnosis.model.failed_checks import failed_check_findings
from orchestra.objects import kinds
from orchestra.objects.findings.finding import Finding, id_from_text
from orchestra.objects.kinds import Kind
from orchestra.objects.network.gateways import GROUP as GATEWAYS
from orchestra.objects.workloads.applications import WORKLOAD_KINDS_BY_NAME, ObjectName
from orchestra.objects.workloads.pod_owners import WORKLOADS
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.auth.model import Attributes

if TYPE_CHECKING:
    from orchestra.features.diagnosis.control.route_checks.monitor import RouteProblem
    from orchestra.features.diagnosis.control.route_rates import RouteRates

T = TypeVar("T")

WINDOW_MAX: Final = 200
PROBLEMS_DEFAULT: Final = 20
PROBLEMS_MAX: Final = 200
_SEARCH_CHARS_MAX: Final = 253
# Unless the request sets `problems`, the summary names at most this many BAD nodes, this many BAD
# applications, and this many findings of volumes.
_PROBLEMS_PER_LIST: Final = 6
# The kinds that the lists are built from.
_SHOWN_KINDS: Final[tuple[Kind, ...]] = (
    kinds.NODE,
    kinds.POD,
    kinds.SERVICE,
    kinds.INGRESS,
    kinds.PERSISTENT_VOLUME_CLAIM,
    kinds.PERSISTENT_VOLUME,
    *WORKLOADS,
)
# The (API group, resource) of each kind that a RouteProblem can be about.
_ROUTE_CHECK_RESOURCES: Final = {
    kinds.SERVICE.kind: (kinds.SERVICE.group, kinds.SERVICE.plural),
    kinds.INGRESS.kind: (kinds.INGRESS.group, kinds.INGRESS.plural),
    **{
        kind: (GATEWAYS, f"{kind.lower()}s")
        for kind in ("Gateway", "HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute", "UDPRoute")
    },
}
# A RouteProblem may quote objects of these kinds as its cause, so the caller's access to them is checked.
_CAUSE_KINDS: Final[tuple[Kind, ...]] = kinds.EVENT, kinds.ENDPOINT_SLICE, kinds.NETWORK_POLICY


async def overview(
    publisher: OverviewPublisher, request: pb.OverviewRequest
) -> AsyncGenerator[pb.OverviewUpdate, None]:
    """Yields the overview for the current caller, and then its changes. Raises: ApiError."""
    if max(each.limit for each in (request.nodes, request.applications, request.volumes)) > WINDOW_MAX:
        raise BadRequest(f"a window has at most {WINDOW_MAX} cards: ask for the others with an offset")
    if len(request.search) > _SEARCH_CHARS_MAX:
        raise BadRequest(f"a search has at most {_SEARCH_CHARS_MAX} characters, as a name has")
    if request.problems > PROBLEMS_MAX:
        raise BadRequest(f"a summary has at most {PROBLEMS_MAX} problems")
    permissions = CallerPermissions(is_stream=True)
    namespace = request.application.namespace or request.namespace
    listable: set[Kind] = {kind for kind in _SHOWN_KINDS if await permissions.may_list(kind, namespace)}
    sees_all_pods = await permissions.may_list(kinds.POD)
    sees_masters = await permissions.has(MEMBERS)
    # Read `hidden` before the checks below: most clusters have no Gateways, so reporting them as omitted
    # would be noise.
    hidden = permissions.hidden
    routing = Attributes("list", GATEWAYS, "gateways"), Attributes("list", GATEWAYS, "httproutes", namespace)
    sees_gateways = all([await permissions.has(each) for each in routing])
    resources = (
        *_ROUTE_CHECK_RESOURCES.values(),
        # A route's problem may quote its ListenerSet.
        (GATEWAYS, "listenersets"),
        *((kind.group, kind.plural) for kind in (*listable, *_CAUSE_KINDS) if kind.namespaced),
    )
    granted = {each for each in resources if await permissions.has(Attributes("list", *each, namespace))}
    viewer = _Viewer(
        publisher, request, namespace, listable, sees_all_pods, sees_masters, sees_gateways, hidden, granted
    )
    async with aclosing(publisher.states()) as states:
        async for _ in states:
            began = time.thread_time()
            update = viewer.update()
            # The publisher slows down its updates if `spent_seconds` is high. A caller's first update is
            # large, and is not counted.
            if viewer.has_built_first_update:
                publisher.spent_seconds += time.thread_time() - began
            viewer.has_built_first_update = True
            if update.ListFields():
                update.now = publisher.now
                yield update
            if not request.watch:
                return


def all_problems(publisher: OverviewPublisher) -> Sequence[pb.Problem]:
    """Returns every problem that an administrator would see. Call it while iterating `publisher.states`."""
    resources = {(kind.group, kind.plural) for kind in (*_SHOWN_KINDS, *_CAUSE_KINDS)}
    viewer = _Viewer(
        publisher,
        pb.OverviewRequest(problems=2**32 - 1),
        namespace="",
        listable=set(_SHOWN_KINDS),
        sees_all_pods=True,
        sees_masters=True,
        sees_gateways=True,
        hidden=[],
        granted={*resources, *_ROUTE_CHECK_RESOURCES.values(), (GATEWAYS, "listenersets")},
    )
    return viewer._summarize().problems


class _Section:
    """One of the overview's three lists, and what the caller has been sent of it."""

    def __init__(
        self,
        window: pb.Window,
        matches: Callable[[ObjectName], bool],
        fill: cards.CardFiller,
        hidden_fields: Iterable[str],
    ) -> None:
        self._window = window
        self.matches = matches
        # Sets the fields of a card that are specific to nodes, applications or claims.
        self._fill = fill
        # The fields of a card that the caller may not see.
        self._hidden_fields: list[Any] = list(hidden_fields)
        # The version of the index's list from which `names` was computed.
        self._version = -1
        # The last listing that was sent: the number of matching items, and the keys of those in the window.
        self._listing: pb.Listing | None = None
        # The items in the window.
        self.names: list[ObjectName] = []
        # The cards that were last sent, before their hidden fields were cleared.
        self._sent: dict[ObjectName, pb.Card] = {}

    def update(
        self, publisher: OverviewPublisher, entries: EntryList, update: pb.OverviewUpdate, listing: pb.Listing
    ) -> None:
        """Adds the changed cards to `update`, and fills `listing` if the window or the total changed."""
        if self._version != entries.version:
            self._version = entries.version
            window = self._window
            matching = [name for _, _, name in entries.order if self.matches(name)]
            self.names = matching[window.offset : window.offset + window.limit]
            new = pb.Listing(total=len(matching), keys=[name.key for name in self.names])
            if new != self._listing:
                self._listing = new
                listing.SetInParent()
                listing.MergeFrom(new)
        sent, self._sent = self._sent, {}
        for name in self.names:
            card = self._sent[name] = cards.card_of(publisher.index, name, entries.by_name[name], self._fill)
            before = sent.get(name)
            if before is not card and before != card:
                update.cards.append(card)
                for field in self._hidden_fields:
                    update.cards[-1].ClearField(field)


class _Viewer:
    """Builds the updates of one overview stream.

    listable: the kinds that the caller may list in the namespace.
    hidden: the resources that the caller may not list, for the summary.
    granted: the (API group, resource) pairs that the caller may list in the namespace, among those that the
        route problems can mention.
    """

    def __init__(
        self,
        publisher: OverviewPublisher,
        request: pb.OverviewRequest,
        namespace: str,
        listable: set[Kind],
        sees_all_pods: bool,
        sees_masters: bool,
        sees_gateways: bool,
        hidden: list[str],
        granted: set[tuple[str, str]],
    ) -> None:
        self._publisher = publisher
        self._namespace = namespace
        self._listable = listable
        self._sees_masters = sees_masters
        self._sees_all_pods = sees_all_pods
        self._hidden = hidden
        self.has_built_first_update = False
        self._summary: pb.Summary | None = None
        # `publisher.usage_version` when the nodes' resource usage was last sent.
        self._usage_version = -1
        # The rates from which the applications' traffic was last computed, and the result.
        self._route_rates: RouteRates | None = None
        self._traffic = pb.ApplicationTraffic()
        self._granted = granted
        # The request's limit on the number of problems in the summary, or 0 for the default limits.
        self._problems_max = request.problems
        # The permissions and request fields that the summary depends on. Viewers with the same key share one
        # summary, which the publisher drops when the cluster's state changes.
        self._summary_key = (
            namespace,
            frozenset(listable),
            sees_all_pods,
            sees_masters,
            tuple(hidden),
            frozenset(granted),
            request.problems,
        )
        search = request.search.strip().lower()
        # The request may ask for a single application.
        only = ObjectName.from_ref(request.application) if request.application.name else None

        def is_listed(kind: Kind) -> Callable[[ObjectName], bool]:
            is_seen = kind in listable and only is None
            scope = namespace if kind.namespaced else ""
            return lambda name: is_seen and search in name.name and scope in ("", name.namespace)

        def is_application(name: ObjectName) -> bool:
            return search in name.name and only in (None, name) and self._sees_application(name)

        # The fields of cards that the caller may not see.
        hidden_of_nodes = () if sees_all_pods else ("pods", "pod_count", "requested")
        hidden_of_applications = []
        if not listable.issuperset((kinds.SERVICE, kinds.INGRESS)):
            hidden_of_applications.append("addresses")
        if not sees_gateways or kinds.SERVICE not in listable:
            hidden_of_applications.append("gateway_urls")
        hidden_of_claims = () if kinds.PERSISTENT_VOLUME in listable else ("node", "copies")
        self._nodes = _Section(request.nodes, is_listed(kinds.NODE), cards.fill_node, hidden_of_nodes)
        self._applications = _Section(
            request.applications, is_application, cards.fill_application, hidden_of_applications
        )
        self._claims = _Section(
            request.volumes, is_listed(kinds.PERSISTENT_VOLUME_CLAIM), cards.fill_claim, hidden_of_claims
        )

    def _sees_kind(self, kind: str, group: str) -> bool:
        """Whether the caller may see applications of a kind. For an unknown kind, listing pods is enough."""
        required = WORKLOAD_KINDS_BY_NAME.get((group, kind), kinds.POD)
        return kinds.POD in self._listable and required in self._listable

    def _sees_application(self, name: ObjectName) -> bool:
        return self._namespace in ("", name.namespace) and self._sees_kind(name.kind, name.group)

    def update(self) -> pb.OverviewUpdate:
        """Returns what has changed since the last call."""
        publisher = self._publisher
        index = self._publisher.index
        update = pb.OverviewUpdate()
        if (summary := publisher.summaries.get(self._summary_key)) is None:
            summary = publisher.summaries[self._summary_key] = self._summarize()
        if summary != self._summary:
            self._summary = summary
            update.summary.CopyFrom(summary)
            update.summary.SetInParent()
        self._nodes.update(publisher, index.nodes, update, update.nodes)
        self._applications.update(publisher, index.applications, update, update.applications)
        self._claims.update(publisher, index.claims, update, update.volumes)
        if self._usage_version != publisher.usage_version or update.HasField("nodes"):
            self._usage_version = publisher.usage_version
            update.now = publisher.now
            # A load is the resource usage of a node. The load without a key is that of all nodes together.
            if kinds.NODE in self._listable:
                total_allocatable = publisher.node_and_volume_findings.allocatable
                update.loads.add(used=publisher.used, allocatable=total_allocatable)
            for name in self._nodes.names:
                update.loads.add(
                    key=name.key, used=publisher.used_on(name.name), disk=publisher.disk_of(name.name)
                )
        if self._route_rates is not publisher.polled.route_rates or update.HasField("applications"):
            self._route_rates = publisher.polled.route_rates
            traffic = self._application_traffic()
            if traffic != self._traffic:
                self._traffic = traffic
                update.traffic.SetInParent()
                update.traffic.MergeFrom(traffic)
        return update

    def _application_traffic(self) -> pb.ApplicationTraffic:
        """Returns the requests to the Services of each application in the window."""
        result = pb.ApplicationTraffic()
        if self._route_rates is None or kinds.SERVICE not in self._listable:
            return result
        for name in self._applications.names:
            # Building the application's card has set its `addresses`.
            addresses = self._publisher.index.applications.by_name[name].addresses
            traffic = self._route_rates.of_backends(addresses.services if addresses else (), self._sees_route)
            if traffic is not None:
                result.cards[name.key].CopyFrom(traffic)
        return result

    def _sees_route(self, route: str) -> bool:
        """Whether the caller may list a route, which is named as KIND/NAMESPACE/NAME."""
        kind, _, key = route.partition("/")
        is_in_scope = self._namespace in ("", key.partition("/")[0])
        return is_in_scope and _ROUTE_CHECK_RESOURCES.get(kind) in self._granted

    def _summarize(self) -> pb.Summary:
        publisher = self._publisher
        index = self._publisher.index
        summary = pb.Summary(hidden=self._hidden)
        if kinds.NODE in self._listable:
            counts = index.nodes.counts.get("", {}).items()
            summary.nodes.update(_by_state((state, count) for (_, _, state), count in counts))
        if kinds.POD in self._listable:
            summary.pods.update(_by_state(index.pod_counts.get(self._namespace, Counter()).items()))
            counts = index.applications.counts.get(self._namespace, {}).items()
            summary.applications.update(
                _by_state(
                    (state, count)
                    for (kind, api_group, state), count in counts
                    if self._sees_kind(kind, api_group)
                )
            )
        if self._sees_masters:
            summary.masters.extend(publisher.polled.masters)
            # The time of the last scheduled backup is 0 before the first one, and None without a schedule.
            if publisher.polled.backup_time is not None:
                summary.backup_time = publisher.polled.backup_time
        limit = self._problems_max or PROBLEMS_DEFAULT
        visible = {kind for kind, resource in _ROUTE_CHECK_RESOURCES.items() if resource in self._granted}
        route_problems = [
            it for it in publisher.route_problems.get(self._namespace, ()) if it.subject.kind in visible
        ]
        summary.bad_sites = sum(each.observation.state == pb.BAD for each in route_problems)
        explained = {
            name for each in route_problems for name in each.applications if self._sees_application(name)
        }
        for each in route_problems:
            if each.observation.state == pb.BAD and explained.isdisjoint(each.applications):
                summary.bad_routes[each.subject.kind] += 1
        problems = [
            *(_problem_of_finding(each, is_bad=True) for each in publisher.failed_checks),
            *self._listed("the masters", self._master_problems()),
            *self._listed("the nodes", self._node_problems(summary)),
            *self._listed("the applications", self._application_problems(summary, explained)),
            *self._listed("the volumes", self._volume_problems(summary)),
            *self._listed("the routes", map(self._route_problem, route_problems[:limit])),
        ]
        problems.sort(key=lambda problem: problem.state != pb.BAD)
        if self._sees_masters or kinds.NODE in self._listable:
            # Injected faults come first, because they may explain all the rest.
            problems[:0] = map(_problem_of_finding, self._publisher.polled.fault_findings)
        summary.more_problems += len(route_problems[limit:]) + len(problems[limit:])
        summary.problems.extend(problems[:limit])
        for problem in summary.problems:
            problem.id = problem.id or _default_id(problem)
        return summary

    def _route_problem(self, problem: "RouteProblem") -> pb.Problem:
        """Converts a route problem, without the details that the caller may not read."""

        def is_granted(need: Attributes) -> bool:
            return (need.group, need.resource) in self._granted and self._namespace in ("", need.namespace)

        seen = problem.observation.redacted(is_granted)
        remedy = f"{seen.advice.removesuffix('.')}: `{seen.command}`." if seen.command else seen.advice
        return pb.Problem(
            state=seen.state,
            text=seen.text,
            remedy=remedy,
            subject=problem.subject.ref,
            id=problem.id,
            is_quiet=problem.is_quiet,
        )

    def _first(self, items: Sequence[T], summary: pb.Summary) -> Sequence[T]:
        """Returns as many items as one list may add to the problems, and counts the others in `summary`."""
        limit = self._problems_max or _PROBLEMS_PER_LIST
        summary.more_problems += len(items[limit:])
        return items[:limit]

    def _listed(self, subject: str, problems: Iterable[pb.Problem]) -> list[pb.Problem]:
        """Consumes a lazy iterable. If that raises an error, the result is a problem that says so."""
        name = f"the problems of {subject}"

        def failed(failure: str) -> list[pb.Problem]:
            return [_problem_of_finding(each, is_bad=True) for each in failed_check_findings({name: failure})]

        return self._publisher.checks.attempt(name, lambda: list(problems), failed)

    def _master_problems(self) -> Iterator[pb.Problem]:
        publisher = self._publisher
        if self._sees_masters:
            is_bad = any(each.state == pb.BAD for each in publisher.polled.masters)
            yield from (_problem_of_finding(each, is_bad=is_bad) for each in publisher.polled.master_findings)
            yield from (_problem_of_finding(each, is_bad=True) for each in publisher.polled.actor_findings)
            yield from map(_problem_of_finding, publisher.destination_findings)
            yield from map(_problem_of_finding, publisher.polled.sign_in_findings)
            # They name the data of all namespaces.
            if self._sees_all_pods and kinds.PERSISTENT_VOLUME in self._listable:
                yield from publisher.polled.backup_problems

    def _node_problems(self, summary: pb.Summary) -> Iterator[pb.Problem]:
        publisher = self._publisher
        if kinds.NODE in self._listable:
            yield from self._problems_of_entries(publisher.index.nodes, lambda name: True, summary)
            # Nodes that are not ready are listed as BAD entries, so skip the finding that would repeat them.
            node_findings = publisher.node_and_volume_findings.of_nodes
            yield from (
                _problem_of_finding(each) for each in node_findings if not each.problem.endswith(" not ready")
            )
            yield from map(_problem_of_finding, publisher.polled.mesh_findings)
            yield from map(_problem_of_finding, publisher.disk_findings)
            # They name the objects of all namespaces.
            if self._sees_all_pods:
                yield from map(_problem_of_finding, publisher.polled.exposure_findings)

    def _application_problems(self, summary: pb.Summary, explained: set[ObjectName]) -> Iterator[pb.Problem]:
        """`explained` has the applications for which the caller gets the problem of a Service or a route."""
        applications = self._publisher.index.applications

        def needs_own_problem(name: ObjectName) -> bool:
            health = applications.by_name[name].health
            is_repeated = name in explained and health is not None and health.status.endswith(UNREACHABLE)
            return self._sees_application(name) and not is_repeated

        yield from self._problems_of_entries(applications, needs_own_problem, summary)

    def _volume_problems(self, summary: pb.Summary) -> Iterator[pb.Problem]:
        publisher = self._publisher
        if kinds.POD in self._listable:
            own = [each for where, each in publisher.polled.data_findings if self._namespace in ("", where)]
            yield from map(_problem_of_finding, self._first(own, summary))
        if kinds.PERSISTENT_VOLUME in self._listable:
            volume_findings = self._first(publisher.node_and_volume_findings.of_volumes, summary)
            yield from (_problem_of_finding(each, is_bad=True) for each in volume_findings)

    def _problems_of_entries(
        self, entries: EntryList, is_seen: Callable[[ObjectName], bool], summary: pb.Summary
    ) -> Iterator[pb.Problem]:
        """Yields a problem for each of the first BAD entries. Those come first in the list's order."""
        # The first element of a sort key is False for an entry that is BAD.
        bad = (name for _, _, name in takewhile(lambda sort_key: not sort_key[0], entries.order))
        for name in self._first(list(filter(is_seen, bad)), summary):
            entry = entries.by_name[name]
            assert entry.health is not None
            text = entry.health.status
            if name.namespace and entry.counts[pb.BAD] and name.kind != kinds.POD.kind:
                worst = next(pod.health for pod in entry.pods.values() if pod.health.state == pb.BAD)
                text += f" ({worst.status})"
            yield pb.Problem(state=pb.BAD, text=text, subject=name.ref)


def _by_state(counts: Iterable[tuple[int, int]]) -> Mapping[str, int]:
    """Sums (state, count) pairs by the state's name, and drops zeros."""
    total: Counter[str] = Counter()
    for state, count in counts:
        total[pb.State.Name(cast("Any", state))] += count
    return +total


def _problem_of_finding(finding: Finding, *, is_bad: bool = False) -> pb.Problem:
    return pb.Problem(
        state=pb.BAD if is_bad or finding.is_fatal or finding.is_outage else pb.BUSY,
        text=f"{as_sentence(finding.problem)}.",
        remedy=f"{as_sentence(finding.remedy)}.",
        id=finding.id,
        is_quiet=finding.is_quiet,
    )


def _default_id(problem: pb.Problem) -> str:
    subject = problem.subject
    if not subject.name:
        return id_from_text(problem.text)
    name = f"{subject.kind.lower()}/{subject.name}"
    # The text of a ready node's problem is the type of a condition. A filling disk leads to DiskPressure.
    if subject.kind == kinds.NODE.kind and problem.text.isalpha():
        return f"{name}/{'disk' if problem.text == 'DiskPressure' else problem.text.lower()}"
    return name
