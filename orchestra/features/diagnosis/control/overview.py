"""Serves one call of Insight.Overview, the stream behind the dashboard's front page and `orchestra doctor`.

It filters the publisher's state by the caller's permissions and request, and sends the differences from what
the caller has already received.

The overview has a summary and three lists: nodes, applications and volume claims. A "window" is the requested
page of a list.
"""

import time
from collections import Counter
from collections.abc import AsyncGenerator, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Final, cast

from orchestra.base.errors import BadRequest
from orchestra.features.diagnosis.control import cards
from orchestra.features.diagnosis.control.cluster_index import EntryList
from orchestra.features.diagnosis.control.permissions import MEMBERS, ROUTE_RESOURCES, CallerPermissions
from orchestra.features.diagnosis.control.publisher import OverviewPublisher
from orchestra.features.diagnosis.control.visibility import message_of, visible
from orchestra.objects import kinds
from orchestra.objects.kinds import Kind
from orchestra.objects.network.gateways import GROUP as GATEWAYS
from orchestra.objects.problems.problem import Problem, Severity
from orchestra.objects.workloads.applications import WORKLOAD_KINDS_BY_NAME, ObjectName
from orchestra.objects.workloads.pod_owners import WORKLOADS
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.auth.model import Attributes

if TYPE_CHECKING:
    from orchestra.features.diagnosis.control.route_rates import RouteRates

WINDOW_MAX: Final = 200
PROBLEMS_DEFAULT: Final = 20
PROBLEMS_MAX: Final = 200
_SEARCH_CHARS_MAX: Final = 253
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
    routes = {
        kind
        for kind, resource in ROUTE_RESOURCES.items()
        if await permissions.has(Attributes("list", *resource, namespace))
    }
    viewer = _Viewer(
        publisher, request, namespace, listable, sees_all_pods, sees_masters, sees_gateways, hidden, routes
    )
    async with aclosing(publisher.states(is_thorough=request.is_thorough)) as states:
        known = None
        async for problems in states:
            began = time.thread_time()
            if problems is not known:
                known = problems
                viewer.set_problems(await visible(problems, permissions, namespace))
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
    routes: the kinds of routes that the caller may list in the namespace.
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
        routes: set[str],
    ) -> None:
        self._publisher = publisher
        self._namespace = namespace
        self._listable = listable
        self._sees_masters = sees_masters
        self._hidden = hidden
        self.has_built_first_update = False
        self._summary: pb.Summary | None = None
        # `publisher.usage_version` when the nodes' resource usage was last sent.
        self._usage_version = -1
        # The rates from which the applications' traffic was last computed, and the result.
        self._route_rates: RouteRates | None = None
        self._traffic = pb.ApplicationTraffic()
        self._routes = routes
        self._problems_max = request.problems or PROBLEMS_DEFAULT
        # The part of the summary that comes from the diagnosis.
        self._problems = pb.Summary()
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
        summary = self._summarize()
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
                update.loads.append(publisher.total_load)
            for name in self._nodes.names:
                update.loads.add(key=name.key).MergeFrom(publisher.load_of(name.name))
        if self._route_rates is not publisher.route_rates or update.HasField("applications"):
            self._route_rates = publisher.route_rates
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
        return is_in_scope and kind in self._routes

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
            summary.masters.extend(publisher.masters)
            # The time of the last scheduled backup is 0 before the first one, and None without a schedule.
            if publisher.cluster.backup_time is not None:
                summary.backup_time = publisher.cluster.backup_time
        summary.MergeFrom(self._problems)
        return summary

    def set_problems(self, problems: Sequence[Problem]) -> None:
        # An application that is only unreachable needs no line beside that of its Service or route.
        unreachable = {name for each in problems if not each.is_quiet for name in each.affects}
        problems = [
            each
            for each in problems
            if not (each.is_quiet and each.is_explained and each.subject in unreachable)
        ]
        shown = problems[: self._problems_max]
        summary = pb.Summary(
            problems=map(message_of, shown), more_problems=len(problems) - len(shown), bad_sites=0
        )
        for each in problems:
            if each.subject and each.subject.kind in ROUTE_RESOURCES and each.severity >= Severity.PROBLEM:
                summary.bad_sites += 1
                if not any(map(self._sees_application, each.affects)):
                    summary.bad_routes[each.subject.kind] += 1
        self._problems = summary


def _by_state(counts: Iterable[tuple[int, int]]) -> Mapping[str, int]:
    """Sums (state, count) pairs by the state's name, and drops zeros."""
    total: Counter[str] = Counter()
    for state, count in counts:
        total[pb.State.Name(cast("Any", state))] += count
    return +total
