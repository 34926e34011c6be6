"""Makes the ConfigMaps that carry ClusterTrustBundles to nodes: see orchestra.objects.pods.trust_bundles."""

from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.objects.kinds import CLUSTER_TRUST_BUNDLE
from orchestra.objects.pods import trust_bundles
from orchestra.objects.pods.trust_bundles import bundle_config_map_name, certificates_in
from orchestra.objects.selectors import selector_from
from orchestra.pb import certificates, core, meta
from orchestra.store.informer import Informers

_BY_SIGNER: Final = "signer"
_CACHED_MAX: Final = 32


class TrustBundles:
    """Builds a ConfigMap with the certificates that each clusterTrustBundle projection selects.

    The owner of this object must call `changed` for each change in `informer`.
    """

    def __init__(self, informers: Informers) -> None:
        self.informer = informers.of(CLUSTER_TRUST_BUNDLE)
        self.informer.add_index(_BY_SIGNER, lambda bundle: (bundle.spec.signerName,))
        # The data is cached by the ConfigMap's name, because all pods of a workload ask for the same.
        self._cached: dict[str, dict[str, str]] = {}

    def changed(self) -> None:
        """Clears the cache."""
        self._cached.clear()

    def config_of(self, namespace: str, wanted: core.ClusterTrustBundleProjection) -> core.ConfigMap:
        """Returns the ConfigMap of a projection, for the pods of a namespace."""
        name = bundle_config_map_name(wanted)
        if name not in self._cached:
            if len(self._cached) >= _CACHED_MAX:
                self._cached.clear()
            self._cached[name] = self._data(wanted)
        metadata = meta.ObjectMeta(namespace=namespace, name=name, uid=f"{namespace}/{name}")
        return core.ConfigMap(metadata=metadata, data=self._cached[name])

    def _data(self, wanted: core.ClusterTrustBundleProjection) -> dict[str, str]:
        try:
            blocks = {
                block for each in self._chosen(wanted) for block in certificates_in(each.spec.trustBundle)
            }
        except BadRequest as error:
            return {trust_bundles.PROBLEM: error.message}
        if sum(map(len, blocks)) > trust_bundles.BUNDLE_BYTES_MAX:
            return {trust_bundles.PROBLEM: "the certificates are more than 1 MiB: select fewer bundles"}
        return {trust_bundles.CERTIFICATES: "".join(sorted(blocks))} if blocks else {}

    def _chosen(self, wanted: core.ClusterTrustBundleProjection) -> list[certificates.ClusterTrustBundle]:
        if wanted.name:
            return list(filter(None, [self.informer.get("", wanted.name)]))
        selector = selector_from(wanted.labelSelector if wanted.HasField("labelSelector") else None)
        signed = self.informer.by_index(_BY_SIGNER, wanted.signerName)
        return [each for each in signed if selector.matches(each.metadata.labels)]
