"""The state that the controllers of Ingresses, Gateways and TLS certificates share.

These controllers put routes into `Edge.table`, and `Edge.run` sends the table's changes to each node that
runs the proxy.

A *source* is an object that defines routes, such as an Ingress. Its name is KIND/NAMESPACE/NAME. One update
carries one entry of the table: a front, a certificate, or a host name with the merged rules of all sources.
"""

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Collection, Hashable, Iterable, Mapping, Sequence
from typing import Final, Generic, ParamSpec

from orchestra.aio.actor import Actor
from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.control.agents.feeds.routes import RouteFeed
from orchestra.control.controllers.framework.contract import ControllerContext, Key, key_of
from orchestra.control.home.tracker import Home
from orchestra.features.ingress.control.away_feed import AwayFeed
from orchestra.features.ingress.control.front_services import FrontServices
from orchestra.features.ingress.control.proxies import Proxies
from orchestra.features.ingress.control.route_table import EntryChange, RouteTable, entry_removal
from orchestra.features.ingress.control.tls_secrets import TlsSecrets
from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY
from orchestra.features.ingress.model.annotations.parsing import parse_proxy_options
from orchestra.informers import Informer, latest
from orchestra.objects.kinds import CONFIG_MAP, NODE, SECRET
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core
from orchestra.security.pki.acme_settings import AcmeSettings

P = ParamSpec("P")

# Limits the entries plus their rules in one `take_changes` call, so that it blocks only for milliseconds.
_WORK_PER_STEP: Final = 1000
# The most events for one version of the ConfigMap.
_WARNINGS_MAX = 20


class CallbackSignal(Generic[P]):
    """A list of callbacks, which are run by calling the signal.

    The callbacks must neither block nor change the route table.
    """

    def __init__(self) -> None:
        self._subscribers: list[Callable[P, None]] = []

    def subscribe(self, subscriber: Callable[P, None]) -> Callable[[], None]:
        """Returns the function that ends the subscription."""
        self._subscribers.append(subscriber)
        return lambda: self._subscribers.remove(subscriber)

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> None:
        for subscriber in self._subscribers:
            subscriber(*args, **kwargs)


def _encode_update(change: EntryChange) -> bytes:
    update = agent.Order(object=agent.OrderedObject(route=change.encoded_entry), removed=change.removed)
    return agent.Orders(orders=[update]).SerializeToString()


def _removals(keys: Iterable[Hashable]) -> dict[Hashable, bytes]:
    # All keys are tuples. The `isinstance` is for the type checker.
    return {key: _encode_update(entry_removal(key)) for key in keys if isinstance(key, tuple)}


class Edge(Actor):
    """The route table and its delivery to the nodes. It lives until the master stops being the leader."""

    def __init__(
        self,
        context: ControllerContext,
        feed: RouteFeed,
        sign_in_provider: Callable[[], Awaitable[str]],
        home: Home,
        acme: AcmeSettings | None = None,
    ) -> None:
        self.context = context
        # The ACME server that issues certificates for public host names. With None, no such server is called.
        self.acme = acme
        # Returns a text that identifies the provider with which browsers sign in, or "" if there is none.
        self.sign_in_provider = sign_in_provider
        self._feed = feed
        # Called with the names of fronts when the set of nodes that listen on them may have changed. None
        # stands for all fronts.
        self.front_status_changed: CallbackSignal[[Collection[str] | None]] = CallbackSignal()
        # Called with the name of a source or a TLS Secret that is newly rejected, no longer rejected, or
        # rejected for another reason. The table rejects routes that conflict with another source's, and a
        # proxy rejects routes and certificates that it cannot load.
        self.rejections_changed: CallbackSignal[[str]] = CallbackSignal()
        self._has_changes = asyncio.Event()
        self._is_flushed = asyncio.Event()
        self._is_flushed.set()
        # The encoded update of each entry that was sent to the nodes, by `EntryChange.key`. Certificates are
        # kept separately, because a node must get them before the hosts and fronts that refer to them.
        self._sent_certificates: dict[Hashable, bytes] = {}
        self._sent_hosts_and_fronts: dict[Hashable, bytes] = {}
        self._home = home
        self.away = AwayFeed(context, home)
        # The table that each restricted node has been sent, in place of the whole one.
        self._sent_away: dict[str, dict[Hashable, bytes]] = {}
        self.table = RouteTable(self._table_changed, self.rejections_changed)
        _follow_proxy_options(context, self.table)
        nodes = context.informers.of(NODE)
        self.proxies = Proxies(
            nodes, feed, self._selection_changed, self.front_status_changed, self.rejections_changed
        )
        self.secrets = TlsSecrets(context.informers.of(SECRET))
        self.front_services = FrontServices(context, self.proxies)
        # The next two attributes are for `features/diagnosis/control/route_checks`, which tells users why a
        # route does not work. The controllers of Ingresses and Gateways replace their initial values. Returns
        # (reason, message) for each problem of an Ingress, given its namespace and name.
        self.ingress_problems: Callable[[Key], Sequence[tuple[str, str]]] = lambda key: ()
        # The informers of the Gateway API's objects, by the name of their kind.
        self.gateway_caches: Mapping[str, Informer] = {}
        feed.entries_for = lambda node: (
            self._snapshot_for(node) if node in self.proxies.selected_nodes else {}
        )
        home.on_nodes_change.append(self._update_away_nodes)
        home.gateway_routes = lambda namespace: self.away.gateway_routes(self._snapshot(), namespace)

    async def wait_flushed(self) -> None:
        """Waits until all changes of the table have been queued in the outboxes of the nodes."""
        await self._is_flushed.wait()

    async def wait_initial_sync(self) -> None:
        """Waits until the table has the routes of all objects that existed when this leader took over."""
        await self._feed.completed.wait()

    async def wait_applied(self) -> None:
        """Waits until each connected proxy node has applied all changes of the table so far.

        An agent that hangs blocks this until its session ends, so the caller needs a timeout.
        """
        await self.wait_initial_sync()
        await self.wait_flushed()
        outboxes = [outbox for node in self.proxies.selected_nodes if (outbox := self._feed.outbox(node))]
        for applied in [outbox.applied() async for outbox in iterate_time_sliced(outboxes)]:
            await applied

    async def run(self) -> None:
        """Sends the table's changes without delay, until cancelled. Changes that pile up are batched."""
        while True:
            await self._has_changes.wait()
            self._send(self.table.take_changes(_WORK_PER_STEP))
            if not self.table.has_changes:
                self._update_away_nodes()
                self._home.routes_changed()
                self._has_changes.clear()
                self._is_flushed.set()
            await asyncio.sleep(0)

    def _table_changed(self) -> None:
        self._has_changes.set()
        self._is_flushed.clear()

    def _snapshot(self) -> dict[Hashable, bytes]:
        """Returns the updates that give a node the whole table, with the certificates first."""
        return self._sent_certificates | self._sent_hosts_and_fronts

    def _snapshot_for(self, node: str) -> dict[Hashable, bytes]:
        """Like `_snapshot`, but only with what a node may have. The caller must send it."""
        if not self.away.is_restricted(node):
            self._sent_away.pop(node, None)
            return self._snapshot()
        self._sent_away[node] = self.away.updates_for(node, self._snapshot())
        return self._sent_away[node]

    def _gets_own_table(self, node: str) -> bool:
        return node in self._sent_away or self.away.is_restricted(node)

    def _update_away_nodes(self) -> None:
        """Sends the changes to the nodes that are restricted, or have been until now."""
        for node in self.proxies.selected_nodes:
            outbox = self._feed.outbox(node)
            if outbox is not None and self._gets_own_table(node):
                before = self._sent_away.get(node, {})
                after = self._snapshot_for(node)
                changed = {key: update for key, update in after.items() if before.get(key) != update}
                for key in self._sent_certificates.keys() & changed.keys():
                    outbox.push(key, changed.pop(key))
                outbox.push_all(changed | _removals(key for key in reversed(before) if key not in after))

    def _send(self, changes: Iterable[EntryChange]) -> None:
        """Queues the changes for the proxy nodes that get the whole table, unless they have the entries."""
        certificate_updates: dict[Hashable, bytes] = {}
        other_updates: dict[Hashable, bytes] = {}
        for change in changes:
            key = change.key
            update = _encode_update(change)
            # A key is ("certificate", NAME), ("front", NAME), or for a host a HostKey, a tuple of three.
            is_certificate = len(key) == 2 and key[0] == "certificate"
            sent = self._sent_certificates if is_certificate else self._sent_hosts_and_fronts
            if change.removed and sent.pop(key, None) is not None:
                other_updates[key] = update
                is_front = len(key) == 2 and not is_certificate
                if is_front:
                    # Each node has a deadline to report whether it listens on a front. If this front is added
                    # again, those deadlines must start over.
                    self.proxies.forget_front(str(key[1]))
            elif not change.removed and sent.get(key) != update:
                sent[key] = update
                updates = certificate_updates if is_certificate else other_updates
                updates[key] = update
        if not certificate_updates and not other_updates:
            return
        for node in self.proxies.selected_nodes:
            outbox = self._feed.outbox(node)
            if outbox is not None and not self._gets_own_table(node):
                # Both methods replace a queued update that has the same key. push() keeps its position, and
                # push_all() moves it to the end. A certificate must stay ahead of the hosts that use it.
                for certificate_key, update in certificate_updates.items():
                    outbox.push(certificate_key, update)
                outbox.push_all(other_updates)

    def _selection_changed(self, added: Iterable[str], dropped: Iterable[str]) -> None:
        """Sends the whole table to new proxy nodes, and removes it from nodes that are no longer selected."""
        for node in added:
            if (outbox := self._feed.outbox(node)) is not None:
                outbox.push_all(self._snapshot_for(node))
        for node in dropped:
            sent = self._sent_away.pop(node, {}) or self._snapshot()
            if (outbox := self._feed.outbox(node)) is not None:
                outbox.push_all(_removals(reversed(sent)))


def _has_cipher(ciphers: str) -> bool:
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).set_ciphers(ciphers)
    except ssl.SSLError:
        return False
    return True


def _follow_proxy_options(context: ControllerContext, table: RouteTable) -> None:
    """Keeps the table's options up to date, and records an event for each setting that has a problem.

    The settings are in a ConfigMap, and hold for Ingresses and Gateways alike.
    """
    config_maps = context.informers.of(CONFIG_MAP)
    recorder = context.recorder("ingress-controller")

    def apply(config_map: core.ConfigMap | None) -> None:
        options, warnings = parse_proxy_options(config_map.data if config_map is not None else {})
        if options.tls.ciphers and not _has_cipher(options.tls.ciphers):
            warnings.insert(
                0, "Orchestra ignores the setting ssl-ciphers, which names no cipher that OpenSSL has"
            )
            options.tls.ciphers = ""
        table.set_proxy_options(options)
        if config_map is not None:
            for warning in warnings[:_WARNINGS_MAX]:
                recorder.record(config_map, "Warning", "InvalidSetting", warning)

    def config_map_changed(old: core.ConfigMap | None, new: core.ConfigMap | None) -> None:
        if key_of(latest(old, new)) == CONFIG_MAP_KEY:
            apply(new)

    config_maps.subscribe(config_map_changed)
    apply(config_maps.get(*CONFIG_MAP_KEY))
