"""What the parts of the edge share, and the task that sends the table's changes to the nodes."""

import asyncio
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from typing import Final, Generic, ParamSpec

from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.control.agents.feeds.routes import RouteFeed
from orchestra.control.controllers.framework.contract import ControllerContext, Key
from orchestra.control.edge.front_services import FrontServices
from orchestra.control.edge.proxies import Proxies
from orchestra.control.edge.route_table import Change, Table, removal
from orchestra.control.edge.tls_secrets import TlsSecrets
from orchestra.objects.kinds import NODE, SECRET
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store.informer import Informer

P = ParamSpec("P")

# The rules and pieces of one step, which takes some milliseconds.
_STEP_WORK: Final = 1000


class Signal(Generic[P]):
    """Calls its subscribers, which must neither block nor change the table."""

    def __init__(self) -> None:
        self._subscribers: list[Callable[P, None]] = []

    def subscribe(self, subscriber: Callable[P, None]) -> Callable[[], None]:
        """Returns the function that ends the subscription."""
        self._subscribers.append(subscriber)
        return lambda: self._subscribers.remove(subscriber)

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> None:
        """Calls each subscriber."""
        for subscriber in self._subscribers:
            subscriber(*args, **kwargs)


def _order(change: Change) -> bytes:
    order = agent.Order(object=agent.OrderedObject(route=change.piece), removed=change.removed)
    return agent.Orders(orders=[order]).SerializeToString()


class Edge:
    """One for each term in which the cluster has routes."""

    def __init__(self, context: ControllerContext, feed: RouteFeed) -> None:
        self.context = context
        self._feed = feed
        # `proxies.serving()` may have a new answer for these fronts, or with None for any.
        self.serving_changed: Signal[[Collection[str] | None]] = Signal()
        # `table.losses()` or `proxies.refusal()` has a new answer for this source or certificate.
        self.verdict_changed: Signal[[str]] = Signal()
        self._has_changes = asyncio.Event()
        self._is_flushed = asyncio.Event()
        self._is_flushed.set()
        # The order of each piece, as the nodes have it. Certificates are apart because they go first.
        self._certificates: dict[Hashable, bytes] = {}
        self._others: dict[Hashable, bytes] = {}
        self.table = Table(self._table_changed, self.verdict_changed)
        nodes = context.informers.of(NODE)
        self.proxies = Proxies(nodes, feed, self._chosen_changed, self.serving_changed, self.verdict_changed)
        self.secrets = TlsSecrets(context.informers.of(SECRET))
        self.services = FrontServices(context, self.proxies)
        # The parts set these two for the diagnosis (control/insight/route_checks). The first returns the
        # reason and the message of each problem of an Ingress. The second has the Gateway API's objects, by
        # kind.
        self.ingress_problems: Callable[[Key], Sequence[tuple[str, str]]] = lambda key: ()
        self.gateway_caches: Mapping[str, Informer] = {}
        feed.pieces_for = lambda node: self._pieces() if node in self.proxies.chosen else {}

    async def flushed(self) -> None:
        """Returns once all that was put into the table is merged and queued for the nodes."""
        await self._is_flushed.wait()

    async def completed(self) -> None:
        """Returns once the table has the routes of all objects that existed at the start of the term."""
        await self._feed.completed.wait()

    async def applied(self) -> None:
        """Returns once each connected proxy node has applied all that was put into the table so far.

        An agent that hangs holds this up until its session ends, so give it a time-out.
        """
        await self.completed()
        await self.flushed()
        outboxes = [outbox for node in self.proxies.chosen if (outbox := self._feed.outbox(node))]
        for applied in [outbox.applied() async for outbox in iterate_time_sliced(outboxes)]:
            await applied

    async def run(self) -> None:
        """Sends each change at once. Those that come meanwhile share the next step."""
        while True:
            await self._has_changes.wait()
            self._send(self.table.take(_STEP_WORK))
            if not self.table.has_changes:
                self._has_changes.clear()
                self._is_flushed.set()
            await asyncio.sleep(0)

    def _table_changed(self) -> None:
        self._has_changes.set()
        self._is_flushed.clear()

    def _pieces(self) -> dict[Hashable, bytes]:
        return self._certificates | self._others

    def _send(self, changes: Iterable[Change]) -> None:
        # A renewed certificate keeps its place in an outbox, ahead of the hosts that wait there too.
        first: dict[Hashable, bytes] = {}
        last: dict[Hashable, bytes] = {}
        for change in changes:
            key = change.key
            entry = _order(change)
            is_certificate = len(key) == 2 and key[0] == "certificate"
            sent = self._certificates if is_certificate else self._others
            if change.removed and sent.pop(key, None) is not None:
                last[key] = entry
                if len(key) == 2 and not is_certificate:
                    self.proxies.forget(str(key[1]))
            elif not change.removed and sent.get(key) != entry:
                sent[key] = (first if is_certificate else last)[key] = entry
        for node in self.proxies.chosen if first or last else ():
            if (outbox := self._feed.outbox(node)) is not None:
                for name, entry in first.items():
                    outbox.push(name, entry)
                outbox.push_all(last)

    def _chosen_changed(self, added: Iterable[str], dropped: Iterable[str]) -> None:
        for outbox in filter(None, map(self._feed.outbox, added)):
            outbox.push_all(self._pieces())
        if outboxes := list(filter(None, map(self._feed.outbox, dropped))):
            keys = (key for key in (*self._others, *self._certificates) if isinstance(key, tuple))
            removals: dict[Hashable, bytes] = {key: _order(removal(key)) for key in keys}
            for outbox in outboxes:
                outbox.push_all(removals)
