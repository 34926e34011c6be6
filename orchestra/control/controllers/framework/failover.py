"""Reads a pod's claims and owners from the caches, for the decisions of `plans/failover.py`."""

from collections.abc import Mapping

from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.plans.failover import (
    ClaimUse,
    FailoverPolicy,
    ReplicaOwner,
    binding_annotations,
    claim_use,
    policy_of,
)
from orchestra.control.controllers.plans.ownership import controller_of
from orchestra.objects.kinds import (
    DEPLOYMENT,
    PERSISTENT_VOLUME,
    PERSISTENT_VOLUME_CLAIM,
    REPLICA_SET,
    REPLICATION_CONTROLLER,
    STORAGE_CLASS,
)
from orchestra.objects.kinds.families import ReplicaSetLike
from orchestra.objects.volumes import claim_name
from orchestra.pb import core, storage


class ClaimReader:
    """Describes the claims of pods, once `informers` are synced."""

    def __init__(self, context: ControllerContext) -> None:
        self._claims = context.informers.of(PERSISTENT_VOLUME_CLAIM)
        self._volumes = context.informers.of(PERSISTENT_VOLUME)
        self._classes = context.informers.of(STORAGE_CLASS)
        self.informers = (self._claims, self._volumes, self._classes)

    def uses(
        self,
        pod: core.Pod,
        templates: Mapping[str, storage.PersistentVolumeClaim] | None = None,
        node: str = "",
    ) -> list[ClaimUse]:
        """Returns the pod's claims. One that does not exist is looked up in `templates`, or is left out."""
        uses = []
        for each in pod.spec.volumes[:]:
            if not (name := claim_name(pod, each)):
                continue
            claim = self._claims.get(pod.metadata.namespace, name) or (templates or {}).get(name)
            if claim is not None:
                volume = self._volumes.get("", claim.spec.volumeName)
                use = claim_use(claim, volume, self._classes.list(), node or pod.spec.nodeName)
                uses.append(use._replace(is_ephemeral=each.volumeSource.HasField("ephemeral")))
        return uses


class FailoverPolicies:
    """Finds the policies of pods, once `informers` are synced."""

    def __init__(self, context: ControllerContext) -> None:
        self._has_eviction_grace = context.settings.node_eviction_grace_ms is not None
        self._claims = ClaimReader(context)
        self._deployments = context.informers.of(DEPLOYMENT)
        self._replica_sets = context.informers.of(REPLICA_SET)
        self._controllers = context.informers.of(REPLICATION_CONTROLLER)
        self.informers = (*self._claims.informers, self._deployments, self._replica_sets, self._controllers)

    def of(self, pod: core.Pod) -> FailoverPolicy:
        """Returns the policy of a pod on a silent node."""
        return policy_of(
            pod, self._claims.uses(pod), self._owner(pod), has_eviction_grace=self._has_eviction_grace
        )

    def binding_annotations(self, pod: core.Pod, node: str) -> dict[str, str]:
        """Returns the annotations that the scheduler adds when it binds a pod to a node."""
        # Most pods have only their ServiceAccount's token.
        if self._has_eviction_grace or all(
            each.volumeSource.HasField("projected") for each in pod.spec.volumes[:]
        ):
            return {}
        return binding_annotations(pod, self._claims.uses(pod, node=node), self._owner(pod))

    def _owner(self, pod: core.Pod) -> ReplicaOwner | None:
        namespace = pod.metadata.namespace
        reference = controller_of(pod.metadata)
        if reference is None:
            return None
        cache = self._replica_sets if reference.kind == REPLICA_SET.kind else self._controllers
        owner: ReplicaSetLike | None = cache.get(namespace, reference.name)
        if owner is None or owner.metadata.uid != reference.uid:
            return None
        parent = controller_of(owner.metadata)
        deployment = None
        if parent is not None and parent.kind == DEPLOYMENT.kind:
            deployment = self._deployments.get(namespace, parent.name)
        return ReplicaOwner(
            replicas=(deployment or owner).spec.replicas,
            is_recreate=deployment is not None and deployment.spec.strategy.type == "Recreate",
            names_node=bool(owner.spec.template.spec.nodeName),
        )
