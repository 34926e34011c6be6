"""Publishes the cluster's CA certificates as the ClusterTrustBundle of the API server's signer.

The bundle's name ends with a hash of its certificates, so a change of the CA replaces the object.
"""

import contextlib
import hashlib

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import AlreadyExists
from orchestra.control.controllers.auth.certificates import Authority
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.informers import latest
from orchestra.objects.kinds import CLUSTER_TRUST_BUNDLE
from orchestra.objects.pods.trust_bundles import API_SERVER_SIGNER
from orchestra.pb.certificates import ClusterTrustBundle


class ServingBundleReconciler:
    """Its only key is the signer's name."""

    def __init__(self, context: ControllerContext, authority: Authority) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._authority = authority
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._bundles = context.informers.of(CLUSTER_TRUST_BUNDLE)
        self._bundles.subscribe(self._bundle_changed)
        self.informers = (self._bundles,)
        authority.notify(self._authority_changed)

    def all_keys(self) -> list[str]:
        return [API_SERVER_SIGNER]

    def _authority_changed(self) -> None:
        self.queue.add(API_SERVER_SIGNER)

    def _bundle_changed(self, old: ClusterTrustBundle | None, new: ClusterTrustBundle | None) -> None:
        if latest(old, new).spec.signerName == API_SERVER_SIGNER:
            self.queue.add(API_SERVER_SIGNER)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Writes the current bundle, and then deletes the signer's others."""
        await self._writes.wait_until_cached(key, self._bundles)
        pem = self._authority.certificates()
        if not pem:
            return DONE
        wanted = ClusterTrustBundle()
        wanted.metadata.name = f"{key.replace('/', ':')}:{hashlib.sha256(pem).hexdigest()[:24]}"
        wanted.spec.signerName = key
        wanted.spec.trustBundle = pem.decode()
        existing = self._bundles.get("", wanted.metadata.name)
        if existing is None:
            with contextlib.suppress(AlreadyExists):
                await self._writes.create(key, wanted)
        elif existing.spec != wanted.spec:
            await self._writes.update(key, ClusterTrustBundle(metadata=existing.metadata, spec=wanted.spec))
        for bundle in self._bundles.list():
            if bundle.spec.signerName == key and bundle.metadata.name != wanted.metadata.name:
                await unless_gone(self._writes.delete(key, bundle))
        return DONE
