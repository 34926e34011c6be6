"""The ResourceClaim controller of dynamic resource allocation, like Kubernetes' controller of that name.

For a pod, it creates a claim from each template that the pod names, and records the claim's name in the pod's
status. It reserves allocated claims for a pod that has its node without the scheduler. For a claim, it
removes the reservations of pods that are done, frees the devices with the last of them, and deletes a
generated claim when its pod is done.
"""

from collections.abc import Iterator
from functools import partial
from typing import Literal, NamedTuple

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import ApiError, NotFound
from orchestra.control.controllers.devices import plan
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.informers import BY_CONTROLLER, latest
from orchestra.objects import devices
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import POD, RESOURCE_CLAIM, RESOURCE_CLAIM_TEMPLATE
from orchestra.objects.pods.resources import has_claims
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.pb import core, resource


class WorkKey(NamedTuple):
    """A pod or a claim to reconcile."""

    kind: Literal["pod", "claim"]
    namespace: str
    name: str


class ClaimsReconciler:
    """Keeps the claims in step with the pods that use them."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[WorkKey] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._recorder = context.recorder("resource_claim")
        self._pods = context.informers.of(POD)
        self._claims = context.informers.of(RESOURCE_CLAIM)
        self._templates = context.informers.of(RESOURCE_CLAIM_TEMPLATE)
        self.informers = (self._pods, self._claims, self._templates)
        self._writes: OwnWrites[WorkKey] = OwnWrites(context.objects)
        self._pods.subscribe(self._pod_changed, replays=False)
        self._claims.subscribe(self._claim_changed, replays=False)
        self._templates.subscribe(self._template_changed, replays=False)

    def all_keys(self) -> Iterator[WorkKey]:
        """Yields all claims, and the pods that have entries."""
        for namespace, name in self._claims.all_keys():
            yield WorkKey("claim", namespace, name)
        for index_key in self._pods.index_values(devices.BY_RESOURCE_CLAIM):
            for pod in self._pods.by_index(devices.BY_RESOURCE_CLAIM, index_key):
                yield WorkKey("pod", pod.metadata.namespace, pod.metadata.name)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        pod = latest(old, new)
        if not has_claims(pod):
            return
        namespace = pod.metadata.namespace
        if new is not None and not plan.is_done(new):
            self.queue.add(WorkKey("pod", namespace, pod.metadata.name))
            return
        # The pod's status may not name all of its generated claims yet.
        generated = self._claims.by_index(BY_CONTROLLER, pod.metadata.uid)
        for name in (*devices.claim_names(pod), *(claim.metadata.name for claim in generated)):
            self.queue.add(WorkKey("claim", namespace, name))

    def _claim_changed(self, old: resource.ResourceClaim | None, new: resource.ResourceClaim | None) -> None:
        claim = latest(old, new)
        metadata = claim.metadata
        self.queue.add(WorkKey("claim", metadata.namespace, metadata.name))
        reserved = set() if new is None else {consumer.uid for consumer in new.status.reservedFor}
        for pod in self._pods_of(devices.claim_index_key(metadata.namespace, metadata.name)):
            if pod.metadata.uid not in reserved:
                self.queue.add(WorkKey("pod", metadata.namespace, pod.metadata.name))

    def _template_changed(
        self, old: resource.ResourceClaimTemplate | None, new: resource.ResourceClaimTemplate | None
    ) -> None:
        if old is None and new is not None:
            namespace = new.metadata.namespace
            for pod in self._pods_of(devices.template_index_key(namespace, new.metadata.name)):
                self.queue.add(WorkKey("pod", namespace, pod.metadata.name))

    def _pods_of(self, index_key: str) -> list[core.Pod]:
        return self._pods.by_index(devices.BY_RESOURCE_CLAIM, index_key)

    async def reconcile(self, key: WorkKey) -> ReconcileResult:
        """Takes the next step for a pod or a claim."""
        await self._writes.wait_until_cached(key, self._pods, self._claims)
        if key.kind == "claim":
            if (claim := self._claims.get(key.namespace, key.name)) is not None:
                await self._free_claim(key, claim)
            return DONE
        pod = self._pods.get(key.namespace, key.name)
        if (
            pod is None
            or pod.metadata.HasField("deletionTimestamp")
            or plan.is_done(pod)
            or mirrored_hash(pod)
        ):
            return DONE
        await self._generate_claims(key, pod)
        if pod.spec.nodeName:
            await self._reserve_claims(key, pod)
        return DONE

    async def _generate_claims(self, key: WorkKey, pod: core.Pod) -> None:
        """Creates the claims that a pod lacks, and writes their names to its status."""
        generated = {
            claim.metadata.annotations.get(devices.ENTRY_ANNOTATION): claim
            for claim in self._claims.by_index(BY_CONTROLLER, pod.metadata.uid)
            if claim.metadata.namespace == key.namespace
        }
        names = {}
        for entry in pod.spec.resourceClaims:
            if self._lacks_claim(pod, entry):
                # An earlier reconcile may have created the claim, and then failed to write the status.
                claim = generated.get(entry.name) or await self._create_claim(key, pod, entry)
                if claim is not None:
                    names[entry.name] = claim.metadata.name
        if names:
            change = partial(plan.record_claim_names, names)
            await unless_gone(self._writes.mutate(key, pod, change, subresource="status"))

    def _lacks_claim(self, pod: core.Pod, entry: core.PodResourceClaim) -> bool:
        name = devices.claim_name(pod, entry)
        if not entry.resourceClaimTemplateName or name == "":
            return False
        claim = None if name is None else self._claims.get(pod.metadata.namespace, name)
        return claim is None or not devices.is_generated_for(claim, pod)

    async def _create_claim(
        self, key: WorkKey, pod: core.Pod, entry: core.PodResourceClaim
    ) -> resource.ResourceClaim | None:
        """Creates an entry's claim. Returns None if its template is missing. Raises: ApiError."""
        template = self._templates.get(key.namespace, entry.resourceClaimTemplateName)
        if template is None:
            self._report_failure(
                pod, entry, f'resource claim template "{entry.resourceClaimTemplateName}" not found'
            )
            return None
        try:
            return await self._writes.create(
                key, plan.claim_from_template(pod, entry, template), made_from=template
            )
        except ApiError as error:
            self._report_failure(pod, entry, f"create ResourceClaim: {error}")
            raise

    def _report_failure(self, pod: core.Pod, entry: core.PodResourceClaim, why: str) -> None:
        message = f"PodResourceClaim {entry.name}: {why}"
        self._recorder.record(pod, "Warning", "FailedResourceClaimCreation", message)

    async def _reserve_claims(self, key: WorkKey, pod: core.Pod) -> None:
        for entry in pod.spec.resourceClaims:
            claim = self._claims.get(key.namespace, devices.claim_name(pod, entry) or "")
            if claim is None or self._lacks_claim(pod, entry) or devices.is_reserved_for(claim, pod):
                continue
            if claim.status.HasField("allocation"):
                change = partial(plan.reserve_if_allocated, pod)
                await unless_gone(self._writes.mutate(key, claim, change, subresource="status"))

    async def _free_claim(self, key: WorkKey, claim: resource.ResourceClaim) -> None:
        """Takes the next step of freeing a claim. Each write queues the claim again."""
        done_uids = {
            consumer.uid
            for consumer in claim.status.reservedFor
            if (consumer.apiGroup, consumer.resource) == ("", "pods")
            and await self._is_gone_or_done(key.namespace, consumer.name, consumer.uid)
        }
        is_deleting = claim.metadata.HasField("deletionTimestamp")
        if devices.release(done_uids, copy_of(claim)):
            change = partial(devices.release, done_uids)
            released = await unless_gone(self._writes.mutate(key, claim, change, subresource="status"))
            if released is not None:
                await unless_gone(self._writes.mutate(key, released, devices.unprotect))
        elif devices.unprotect(copy_of(claim)) and (is_deleting or not self._awaits_scheduler(claim)):
            await unless_gone(self._writes.mutate(key, claim, devices.unprotect))
        elif not claim.status.reservedFor and not is_deleting and self._has_done_owner(claim):
            await unless_gone(self._writes.delete(key, claim))

    async def _is_gone_or_done(self, namespace: str, name: str, uid: str) -> bool:
        pod = self._pods.get(namespace, name)
        if pod is None or pod.metadata.uid != uid:
            # The informer of pods may lag behind that of claims, and a running pod must keep its devices.
            try:
                pod = await self._objects.get(POD, namespace, name)
            except NotFound:
                return True
        return pod.metadata.uid != uid or plan.is_done(pod)

    def _awaits_scheduler(self, claim: resource.ResourceClaim) -> bool:
        """Whether a scheduler may be between adding the claim's finalizer and writing its allocation."""
        pods = self._pods_of(devices.claim_index_key(claim.metadata.namespace, claim.metadata.name))
        if (owner := devices.owning_pod(claim)) is not None:
            pods = [*pods, *filter(None, [self._pods.get(claim.metadata.namespace, owner.name)])]
        return any(not pod.spec.nodeName and not plan.is_done(pod) for pod in pods)

    def _has_done_owner(self, claim: resource.ResourceClaim) -> bool:
        """Whether a claim was generated for a pod that is done. If that is gone, garbage collection acts."""
        owner = devices.owning_pod(claim)
        if owner is None:
            return False
        pod = self._pods.get(claim.metadata.namespace, owner.name)
        return pod is not None and pod.metadata.uid == owner.uid and plan.is_done(pod)
