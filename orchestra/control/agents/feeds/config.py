"""Sends each agent the ConfigMaps and Secrets that the pods on its node refer to, and no others.

A *config* is a ConfigMap or a Secret. ClusterTrustBundles that a pod mounts are sent as synthetic ConfigMaps,
which are not in the store. A pod with host paths or claims also needs its namespace's records of host
folders.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.control.agents.delivery.outbox import encode_update, object_key
from orchestra.control.agents.sessions import SessionTable
from orchestra.informers import Informer, Informers, latest
from orchestra.objects.kinds import CLUSTER_TRUST_BUNDLE, CONFIG_MAP, SECRET, ApiObject, kind_of
from orchestra.objects.pods import trust_bundles
from orchestra.objects.pods.references import FOLDER_RECORDS, config_references, needs_folder_records
from orchestra.objects.pods.trust_bundles import bundle_config_map_name, certificates_in, projected_bundles
from orchestra.objects.selectors import selector_from
from orchestra.pb import certificates, core, meta

# Identifies a config: the singular name of its kind, its namespace and its name.
_ConfigKey = tuple[str, str, str]
_BY_SIGNER: Final = "signer"
_CACHED_MAX: Final = 32


def _projections_of(pod: core.Pod) -> dict[_ConfigKey, core.ClusterTrustBundleProjection]:
    """Returns a pod's clusterTrustBundle projections, by the key of the synthetic ConfigMap for each."""
    namespace = pod.metadata.namespace
    return {
        (CONFIG_MAP.singular, namespace, bundle_config_map_name(each)): each
        for each in projected_bundles(pod)
    }


def _configs_of(pod: core.Pod | None) -> set[tuple[str, _ConfigKey]]:
    """Returns (node, config key) for each config that a pod refers to, or nothing if it has no node."""
    node = pod.spec.nodeName if pod is not None else ""
    if pod is None or not node:
        return set()
    references = config_references(pod)
    if needs_folder_records(pod):
        references |= {(CONFIG_MAP.singular, FOLDER_RECORDS)}
    return {(node, (kind, pod.metadata.namespace, name)) for kind, name in references}


class ConfigFeed:
    """Counts the references of each node's pods, so that no change and no new session has to scan pods."""

    def __init__(self, informers: Informers, sessions: SessionTable) -> None:
        self._sessions = sessions
        self._informer_by_kind = {kind.singular: informers.of(kind) for kind in (CONFIG_MAP, SECRET)}
        self._bundles = _TrustBundles(informers)
        self.informers: tuple[Informer, ...] = (self._bundles.informer, *self._informer_by_kind.values())
        # For each config: how many pods of each node refer to it.
        self._reference_counts: dict[_ConfigKey, Counter[str]] = {}
        # The reverse index. For each node: the configs that its pods refer to, as an ordered set.
        self._configs_by_node: dict[str, dict[_ConfigKey, None]] = {}
        # For each synthetic ConfigMap in use: the projection that selects its certificates.
        self._projections: dict[_ConfigKey, core.ClusterTrustBundleProjection] = {}

    def subscribe(self) -> list[Callable[[], None]]:
        """Subscribes to the informers, and returns the functions that unsubscribe."""
        return [
            *(informer.subscribe(self._stored_changed) for informer in self._informer_by_kind.values()),
            self._bundles.informer.subscribe(self._bundle_changed),
        ]

    def snapshot(self, node: str) -> dict[Hashable, bytes]:
        """Returns the encoded updates for a newly connected agent, each under its `object_key`."""
        found = filter(None, map(self._get, self._configs_by_node.get(node, ())))
        return {object_key(each): encode_update(each) for each in found}

    def spec_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """Sends the configs that a pod needs, and removes from its node those that no pod there needs now.

        `old` is None for a new pod, and `new` is None for a deleted one.
        """
        # If the node has no entry in `_configs_by_node`, there are no references to remove.
        before = _configs_of(old) if old is not None and old.spec.nodeName in self._configs_by_node else set()
        after = _configs_of(new)
        added = sorted(after - before)
        projections = _projections_of(new) if added and new is not None else {}
        for node, config in added:
            if config not in self._reference_counts:
                self._reference_counts[config] = Counter()
                if (projection := projections.get(config)) is not None:
                    # Copied, because a reference to a part of the pod would keep the whole pod in memory.
                    self._projections[config] = type(projection).FromString(projection.SerializeToString())
            self._reference_counts[config][node] += 1
            used = self._configs_by_node.setdefault(node, {})
            if config not in used:
                used[config] = None
                self._send_config([node], config)
        for node, config in sorted(before - after):
            pods_per_node = self._reference_counts[config]
            pods_per_node[node] -= 1
            if not pods_per_node[node]:
                self._send_config([node], config, removed=True)
                self._forget(node, config)

    def _forget(self, node: str, config: _ConfigKey) -> None:
        del self._reference_counts[config][node], self._configs_by_node[node][config]
        if not self._configs_by_node[node]:
            del self._configs_by_node[node]
        if not self._reference_counts[config]:
            del self._reference_counts[config]
            self._projections.pop(config, None)

    def _get(self, config: _ConfigKey) -> ApiObject | None:
        kind, namespace, name = config
        if (projection := self._projections.get(config)) is not None:
            return self._bundles.config_map_for(namespace, projection)
        return self._informer_by_kind[kind].get(namespace, name)

    def _stored_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        """Sends a changed ConfigMap or Secret, or its deletion, to the nodes whose pods refer to it."""
        obj = latest(old, new)
        nodes = self._reference_counts.get(
            (kind_of(obj).singular, obj.metadata.namespace, obj.metadata.name), ()
        )
        self._send(nodes, lambda: obj, removed=new is None)

    def _bundle_changed(
        self, old: certificates.ClusterTrustBundle | None, new: certificates.ClusterTrustBundle | None
    ) -> None:
        bundle = latest(old, new)
        self._bundles.clear_cache()  # The cache has the synthetic ConfigMaps that were built so far.
        for config, projection in self._projections.items():
            # A projection selects either one ClusterTrustBundle by its name, or several by their signer.
            if (projection.name or projection.signerName) in (bundle.metadata.name, bundle.spec.signerName):
                self._send_config(self._reference_counts[config], config)

    def _send_config(self, nodes: Iterable[str], config: _ConfigKey, *, removed: bool = False) -> None:
        self._send(nodes, lambda: self._get(config), removed=removed)

    def _send(self, nodes: Iterable[str], get: Callable[[], ApiObject | None], *, removed: bool) -> None:
        """Queues the object that `get` returns, if one of the nodes is connected and the object exists."""
        sessions = [session for node in nodes if (session := self._sessions.get(node)) is not None]
        obj = get() if sessions else None
        if obj is not None:
            key = object_key(obj)
            update = encode_update(obj, removed=removed)
            for session in sessions:
                session.outbox.push(key, update)


class _TrustBundles:
    """Builds a ConfigMap with the certificates that each clusterTrustBundle projection selects.

    Agents do not read ClusterTrustBundles. Instead, for each clusterTrustBundle projection in a pod's
    volumes, the pod's node is sent a ConfigMap. It has the selected certificates under the key
    `CERTIFICATES`, or an error message under the key `PROBLEM`. These ConfigMaps are not stored as API
    objects.

    The caller must subscribe to `informer`, and call `clear_cache` on each change.
    """

    def __init__(self, informers: Informers) -> None:
        self.informer = informers.of(CLUSTER_TRUST_BUNDLE)
        self.informer.add_index(_BY_SIGNER, lambda bundle: (bundle.spec.signerName,))
        # The data of each ConfigMap, by its name. Equal projections get the same name, and share an entry.
        self._cached: dict[str, dict[str, str]] = {}

    def clear_cache(self) -> None:
        """Forgets the ConfigMaps built so far."""
        self._cached.clear()

    def config_map_for(self, namespace: str, projection: core.ClusterTrustBundleProjection) -> core.ConfigMap:
        """Returns the ConfigMap of a projection, for the pods of a namespace."""
        name = bundle_config_map_name(projection)
        if name not in self._cached:
            if len(self._cached) >= _CACHED_MAX:
                self._cached.clear()
            self._cached[name] = self._data(projection)
        metadata = meta.ObjectMeta(namespace=namespace, name=name, uid=f"{namespace}/{name}")
        return core.ConfigMap(metadata=metadata, data=self._cached[name])

    def _data(self, projection: core.ClusterTrustBundleProjection) -> dict[str, str]:
        """Returns the data of a projection's ConfigMap. Each distinct PEM block appears in it once."""
        try:
            blocks = {
                block
                for each in self._selected_bundles(projection)
                for block in certificates_in(each.spec.trustBundle)
            }
        except BadRequest as error:
            return {trust_bundles.PROBLEM: error.message}
        if sum(map(len, blocks)) > trust_bundles.BUNDLE_BYTES_MAX:
            return {trust_bundles.PROBLEM: "the certificates are more than 1 MiB: select fewer bundles"}
        return {trust_bundles.CERTIFICATES: "".join(sorted(blocks))} if blocks else {}

    def _selected_bundles(
        self, projection: core.ClusterTrustBundleProjection
    ) -> list[certificates.ClusterTrustBundle]:
        if projection.name:
            return list(filter(None, [self.informer.get("", projection.name)]))
        selector = selector_from(projection.labelSelector if projection.HasField("labelSelector") else None)
        signed = self.informer.by_index(_BY_SIGNER, projection.signerName)
        return [each for each in signed if selector.matches(each.metadata.labels)]
