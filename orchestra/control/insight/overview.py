"""One caller's overview: its window on the board, as far as its rights go, sent as changes."""

import time
from collections import Counter
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator, Mapping
from contextlib import aclosing
from itertools import islice, takewhile
from typing import TYPE_CHECKING, Any, Final, cast

from orchestra.base.errors import BadRequest
from orchestra.control.insight import cards
from orchestra.control.insight.cluster_index import Groups
from orchestra.control.insight.permissions import MEMBERS, Rights
from orchestra.control.insight.publisher import Board
from orchestra.control.insight.refs import WORKLOAD_NAMED, Name
from orchestra.control.scheduling.advice.formatting import as_sentence
from orchestra.objects import kinds
from orchestra.objects.findings.finding import Finding
from orchestra.objects.kinds import Kind
from orchestra.objects.network.gateways import GROUP as GATEWAYS
from orchestra.objects.workloads.pod_owners import WORKLOADS
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.auth.model import Attributes

if TYPE_CHECKING:
    from orchestra.control.insight.route_checks.monitor import SiteProblem

WINDOW_MAX: Final = 200
PROBLEMS_DEFAULT: Final = 20
PROBLEMS_MAX: Final = 200
_SEARCH_CHARS_MAX: Final = 253
_NAMED_MAX: Final = 6
_SHOWN: Final[tuple[Kind, ...]] = (
    kinds.NODE,
    kinds.POD,
    kinds.SERVICE,
    kinds.INGRESS,
    kinds.PERSISTENT_VOLUME_CLAIM,
    kinds.PERSISTENT_VOLUME,
    *WORKLOADS,
)
# The group and the resource of each kind that a problem of a site can be about.
_SITES: Final = {
    kinds.SERVICE.kind: (kinds.SERVICE.group, kinds.SERVICE.plural),
    kinds.INGRESS.kind: (kinds.INGRESS.group, kinds.INGRESS.plural),
    **{kind: (GATEWAYS, f"{kind.lower()}s") for kind in ("Gateway", "HTTPRoute", "GRPCRoute")},
}
# Further kinds that the text of such a problem may tell of.
_CAUSES: Final[tuple[Kind, ...]] = kinds.EVENT, kinds.ENDPOINT_SLICE, kinds.NETWORK_POLICY


async def overview(board: Board, request: pb.OverviewRequest) -> AsyncGenerator[pb.OverviewUpdate, None]:
    """Yields the overview for the current caller, and then its changes. Raises: ApiError."""
    if max(each.limit for each in (request.nodes, request.applications, request.volumes)) > WINDOW_MAX:
        raise BadRequest(f"a window has at most {WINDOW_MAX} cards: ask for the others with an offset")
    if len(request.search) > _SEARCH_CHARS_MAX:
        raise BadRequest(f"a search has at most {_SEARCH_CHARS_MAX} characters, as a name has")
    if request.problems > PROBLEMS_MAX:
        raise BadRequest(f"a summary has at most {PROBLEMS_MAX} problems")
    rights = Rights(is_stream=True)
    namespace = request.application.namespace or request.namespace
    listed: set[Kind] = {kind for kind in _SHOWN if await rights.lists(kind, namespace)}
    sees_all_pods = await rights.lists(kinds.POD)
    sees_masters = await rights.has(MEMBERS)
    # Most clusters have no Gateways, so the summary does not name them among what is hidden.
    hidden = rights.hidden
    routing = Attributes("list", GATEWAYS, "gateways"), Attributes("list", GATEWAYS, "httproutes", namespace)
    sees_gateways = all([await rights.has(each) for each in routing])
    resources = (
        *_SITES.values(),
        *((kind.group, kind.plural) for kind in (*listed, *_CAUSES) if kind.namespaced),
    )
    granted = {each for each in resources if await rights.has(Attributes("list", *each, namespace))}
    viewer = _Viewer(
        board, request, namespace, listed, sees_all_pods, sees_masters, sees_gateways, hidden, granted
    )
    async with aclosing(board.states()) as states:
        async for _ in states:
            began = time.thread_time()
            update = viewer.update()
            board.spent_seconds += (time.thread_time() - began) * viewer.has_begun
            viewer.has_begun = True
            if update.ListFields():
                update.now = board.now
                yield update
            if not request.watch:
                return


class _Section:
    """One list of an overview: what matches, and what its caller has been sent."""

    def __init__(
        self, window: pb.Window, matches: Callable[[Name], bool], fill: cards.Fill, hidden: Iterable[str]
    ) -> None:
        self._window = window
        self.matches = matches
        self._fill = fill
        # The fields of a card that the caller may not see.
        self._hidden: list[Any] = list(hidden)
        self._version = -1
        self._listing: pb.Listing | None = None
        self.names: list[Name] = []
        self._sent: dict[Name, pb.Card] = {}

    def update(self, board: Board, groups: Groups, update: pb.OverviewUpdate, listing: pb.Listing) -> None:
        """Adds the changed cards to `update`, and fills `listing` if the window has others now."""
        if self._version != groups.version:
            self._version = groups.version
            window = self._window
            matching = [name for _, _, name in groups.order if self.matches(name)]
            self.names = matching[window.offset : window.offset + window.limit]
            new = pb.Listing(total=len(matching), keys=[name.key for name in self.names])
            if new != self._listing:
                self._listing = new
                listing.SetInParent()
                listing.MergeFrom(new)
        sent, self._sent = self._sent, {}
        for name in self.names:
            card = self._sent[name] = cards.card_of(board.census, name, groups.by_name[name], self._fill)
            before = sent.get(name)
            if before is not card and before != card:
                update.cards.append(card)
                for field in self._hidden:
                    update.cards[-1].ClearField(field)


class _Viewer:
    """Makes the updates of one overview. `listed` has the kinds that its caller may list in the namespace.

    `granted` has the group and the resource of all that it may list there and that problems of sites name.
    """

    def __init__(
        self,
        board: Board,
        request: pb.OverviewRequest,
        namespace: str,
        listed: set[Kind],
        sees_all_pods: bool,
        sees_masters: bool,
        sees_gateways: bool,
        hidden: list[str],
        granted: set[tuple[str, str]],
    ) -> None:
        self._board = board
        self._namespace = namespace
        self._listed = listed
        self._sees_masters = sees_masters
        self._hidden = hidden
        self.has_begun = False
        self._summary: pb.Summary | None = None
        self._beat = -1
        self._granted = granted
        self._problems_max = request.problems
        self._view = (
            namespace,
            frozenset(listed),
            sees_masters,
            tuple(hidden),
            frozenset(granted),
            request.problems,
        )
        search = request.search.strip().lower()
        only = Name.in_ref(request.application) if request.application.name else None

        def is_listed(kind: Kind) -> Callable[[Name], bool]:
            is_seen = kind in listed and only is None
            scope = namespace * kind.namespaced
            return lambda name: is_seen and search in name.name and scope in ("", name.namespace)

        def is_application(name: Name) -> bool:
            return search in name.name and only in (None, name) and self._sees_application(name)

        pods = ("pods", "pod_count", "requested") * (not sees_all_pods)
        addresses = ("addresses",) * (not listed.issuperset((kinds.SERVICE, kinds.INGRESS)))
        addresses += ("gateway_urls",) * (not sees_gateways or kinds.SERVICE not in listed)
        copies = ("node", "copies") * (kinds.PERSISTENT_VOLUME not in listed)
        self._nodes = _Section(request.nodes, is_listed(kinds.NODE), cards.fill_node, pods)
        self._applications = _Section(request.applications, is_application, cards.fill_application, addresses)
        self._claims = _Section(
            request.volumes, is_listed(kinds.PERSISTENT_VOLUME_CLAIM), cards.fill_claim, copies
        )

    def _sees_kind(self, kind: str, group: str) -> bool:
        return kinds.POD in self._listed and WORKLOAD_NAMED.get((group, kind), kinds.POD) in self._listed

    def _sees_application(self, name: Name) -> bool:
        return self._namespace in ("", name.namespace) and self._sees_kind(name.kind, name.group)

    def update(self) -> pb.OverviewUpdate:
        """Returns what has changed since the last call."""
        board = self._board
        census = self._board.census
        update = pb.OverviewUpdate()
        if (summary := board.summaries.get(self._view)) is None:
            summary = board.summaries[self._view] = self._summarize()
        if summary != self._summary:
            self._summary = summary
            update.summary.CopyFrom(summary)
            update.summary.SetInParent()
        self._nodes.update(board, census.nodes, update, update.nodes)
        self._applications.update(board, census.applications, update, update.applications)
        self._claims.update(board, census.claims, update, update.volumes)
        if self._beat != board.beats or update.HasField("nodes"):
            self._beat = board.beats
            update.now = board.now
            if kinds.NODE in self._listed:
                update.loads.add(used=board.used, allocatable=board.machines.allocatable)
            for name in self._nodes.names:
                update.loads.add(key=name.key, used=board.used_on(name.name))
        return update

    def _summarize(self) -> pb.Summary:
        board = self._board
        census = self._board.census
        summary = pb.Summary(hidden=self._hidden)
        if kinds.NODE in self._listed:
            summary.nodes.update(_by_state((key[2], n) for key, n in census.nodes.counts.get("", {}).items()))
        if kinds.POD in self._listed:
            summary.pods.update(_by_state(census.pod_counts.get(self._namespace, Counter()).items()))
            counts = census.applications.counts.get(self._namespace, {}).items()
            summary.applications.update(_by_state((it[2], n) for it, n in counts if self._sees_kind(*it[:2])))
        if self._sees_masters:
            summary.masters.extend(board.masters)
            if board.backup_time is not None:
                summary.backup_time = board.backup_time
        limit = self._problems_max or PROBLEMS_DEFAULT
        visible = {kind for kind, resource in _SITES.items() if resource in self._granted}
        sites = [it for it in board.site_problems.get(self._namespace, ()) if it.subject.kind in visible]
        summary.bad_sites = sum(each.observation.state == pb.BAD for each in sites)
        problems = [*self._problems(), *map(self._site_problem, sites[:limit])]
        summary.problems.extend(sorted(problems, key=lambda problem: problem.state != pb.BAD)[:limit])
        return summary

    def _site_problem(self, site: "SiteProblem") -> pb.Problem:
        def is_granted(need: Attributes) -> bool:
            return (need.group, need.resource) in self._granted and self._namespace in ("", need.namespace)

        seen = site.observation.redacted(is_granted)
        remedy = f"{seen.advice.removesuffix('.')}: `{seen.command}`." if seen.command else seen.advice
        return pb.Problem(state=seen.state, text=seen.text, remedy=remedy, subject=site.subject.ref)

    def _problems(self) -> Iterator[pb.Problem]:
        board = self._board
        census = self._board.census
        if self._sees_masters:
            is_bad = any(each.state == pb.BAD for each in board.masters)
            yield from (_problem(each, is_bad=is_bad) for each in board.master_findings)
        if kinds.NODE in self._listed:
            yield from self._named(census.nodes, lambda name: True, _NAMED_MAX)
            # Nodes that are not ready have just been named, and their explanations have the remedy.
            yield from (
                _problem(it) for it in board.machines.of_nodes if not it.problem.endswith(" not ready")
            )
        yield from self._named(census.applications, self._sees_application, self._problems_max or _NAMED_MAX)
        if kinds.PERSISTENT_VOLUME in self._listed:
            yield from (_problem(each, is_bad=True) for each in board.machines.of_volumes[:_NAMED_MAX])

    def _named(self, groups: Groups, is_seen: Callable[[Name], bool], limit: int) -> Iterator[pb.Problem]:
        """Yields a problem for each of the first groups that are BAD."""
        bad = (name for _, _, name in takewhile(lambda rank: not rank[0], groups.order))
        for name in islice(filter(is_seen, bad), limit):
            group = groups.by_name[name]
            assert group.verdict is not None
            text = group.verdict.status
            if name.namespace and group.counts[pb.BAD] and name.kind != kinds.POD.kind:
                worst = next(row.verdict for row in group.pods.values() if row.verdict.state == pb.BAD)
                text += f" ({worst.status})"
            yield pb.Problem(state=pb.BAD, text=text, subject=name.ref)


def _by_state(counts: Iterable[tuple[int, int]]) -> Mapping[str, int]:
    total: Counter[str] = Counter()
    for state, count in counts:
        total[pb.State.Name(cast("Any", state))] += count
    return +total


def _problem(finding: Finding, *, is_bad: bool = False) -> pb.Problem:
    return pb.Problem(
        state=pb.BAD if is_bad or finding.is_fatal else pb.BUSY,
        text=f"{as_sentence(finding.problem)}.",
        remedy=f"{as_sentence(finding.remedy)}.",
    )
