"""Builds the synthetic ConfigMaps that carry ClusterTrustBundles to nodes.

Agents do not read ClusterTrustBundles. Instead, for each clusterTrustBundle projection in a pod's volumes,
the pod's node is sent a ConfigMap. It has the selected certificates under the key `CERTIFICATES`, or an error
message under the key `PROBLEM`. These ConfigMaps are not stored as API objects.
"""

from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.informers import Informers
from orchestra.objects.kinds import CLUSTER_TRUST_BUNDLE
from orchestra.objects.pods import trust_bundles
from orchestra.objects.pods.trust_bundles import bundle_config_map_name, certificates_in
from orchestra.objects.selectors import selector_from
from orchestra.pb import certificates, core, meta

_BY_SIGNER: Final = "signer"
_CACHED_MAX: Final = 32


class TrustBundles:
    """Builds a ConfigMap with the certificates that each clusterTrustBundle projection selects.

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
