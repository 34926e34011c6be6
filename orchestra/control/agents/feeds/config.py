"""Sends each agent the ConfigMaps and Secrets that its pods refer to. No other node gets them."""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable

from orchestra.control.agents.delivery.outbox import object_key, order
from orchestra.control.agents.feeds.trust_bundles import TrustBundles
from orchestra.control.agents.sessions import Sessions
from orchestra.objects.kinds import CONFIG_MAP, SECRET, ApiObject, kind_of
from orchestra.objects.pods.references import config_references
from orchestra.objects.pods.trust_bundles import bundle_config_map_name, projected_bundles
from orchestra.pb import certificates, core
from orchestra.store.informer import Informer, Informers

# The singular name of the kind, the namespace and the name.
_Config = tuple[str, str, str]


def _projections_of(pod: core.Pod) -> dict[_Config, core.ClusterTrustBundleProjection]:
    """Returns a pod's projections of trust bundles, each by the ConfigMap that stands for it."""
    namespace = pod.metadata.namespace
    return {
        (CONFIG_MAP.singular, namespace, bundle_config_map_name(each)): each
        for each in projected_bundles(pod)
    }


def _configs_of(pod: core.Pod | None) -> set[tuple[str, _Config]]:
    """Returns a pair of the pod's node and the object for each reference of a scheduled pod."""
    if pod is None or not (node := pod.spec.nodeName):
        return set()
    return {(node, (kind, pod.metadata.namespace, name)) for kind, name in config_references(pod)}


class ConfigFeed:
    """Counts the references of each node's pods, so that neither a change nor a new session reads pods."""

    def __init__(self, informers: Informers, sessions: Sessions) -> None:
        self._sessions = sessions
        self._stored = {kind.singular: informers.of(kind) for kind in (CONFIG_MAP, SECRET)}
        self._bundles = TrustBundles(informers)
        self.informers: tuple[Informer, ...] = (self._bundles.informer, *self._stored.values())
        # For each object, how many pods of each node refer to it; and for each node, those objects.
        self._users: dict[_Config, Counter[str]] = {}
        self._used: dict[str, dict[_Config, None]] = {}
        # The ConfigMaps in use that stand for ClusterTrustBundles.
        self._projections: dict[_Config, core.ClusterTrustBundleProjection] = {}

    def subscribe(self) -> list[Callable[[], None]]:
        """Subscribes to the informers, and returns the functions that unsubscribe."""
        return [
            *(informer.subscribe(self._stored_changed) for informer in self._stored.values()),
            self._bundles.informer.subscribe(self._bundle_changed),
        ]

    def snapshot(self, node: str) -> dict[Hashable, bytes]:
        """Returns the orders for a newly connected agent."""
        found = filter(None, map(self._get, self._used.get(node, ())))
        return {object_key(each): order(each) for each in found}

    def spec_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """Sends a node what its pod refers to now, and removes what none of its pods refers to any more."""
        before = _configs_of(old) if old is not None and old.spec.nodeName in self._used else set()
        after = _configs_of(new)
        added = sorted(after - before)
        projections = _projections_of(new) if added and new is not None else {}
        for node, config in added:
            if config not in self._users:
                self._users[config] = Counter()
                if (wanted := projections.get(config)) is not None:
                    # A copy, because a part of a message keeps all of it in memory.
                    self._projections[config] = type(wanted).FromString(wanted.SerializeToString())
            self._users[config][node] += 1
            if config not in (used := self._used.setdefault(node, {})):
                used[config] = None
                self._send_config([node], config)
        for node, config in sorted(before - after):
            users = self._users[config]
            users[node] -= 1
            if not users[node]:
                self._send_config([node], config, removed=True)
                self._forget(node, config)

    def _forget(self, node: str, config: _Config) -> None:
        del self._users[config][node], self._used[node][config]
        if not self._used[node]:
            del self._used[node]
        if not self._users[config]:
            del self._users[config]
            self._projections.pop(config, None)

    def _get(self, config: _Config) -> ApiObject | None:
        kind, namespace, name = config
        if (wanted := self._projections.get(config)) is not None:
            return self._bundles.config_of(namespace, wanted)
        return self._stored[kind].get(namespace, name)

    def _stored_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        obj = new or old
        assert obj is not None
        users = self._users.get((kind_of(obj).singular, obj.metadata.namespace, obj.metadata.name), ())
        self._send(users, lambda: obj, removed=new is None)

    def _bundle_changed(
        self, old: certificates.ClusterTrustBundle | None, new: certificates.ClusterTrustBundle | None
    ) -> None:
        bundle = new or old
        assert bundle is not None
        self._bundles.changed()
        for config, wanted in self._projections.items():
            if (wanted.name or wanted.signerName) in (bundle.metadata.name, bundle.spec.signerName):
                self._send_config(self._users[config], config)

    def _send_config(self, nodes: Iterable[str], config: _Config, *, removed: bool = False) -> None:
        self._send(nodes, lambda: self._get(config), removed=removed)

    def _send(self, nodes: Iterable[str], get: Callable[[], ApiObject | None], *, removed: bool) -> None:
        """Queues the object that `get` returns, if one of the nodes is connected and the object exists."""
        sessions = [session for node in nodes if (session := self._sessions.get(node)) is not None]
        if sessions and (obj := get()) is not None:
            key = object_key(obj)
            entry = order(obj, removed=removed)
            for session in sessions:
                session.outbox.push(key, entry)
