"""The verbs of `ObjectStore` that only pods have: bind, evict, and fast paths for creates and status updates.

As in Kubernetes, admission webhooks and admission policies see a binding as the CREATE of a Binding, and an
eviction as the CREATE of an Eviction. They do not see the write of the pod that follows.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from orchestra.apiserver.admission.attributes import ObjectType
from orchestra.apiserver.options import DEFAULT_OPTIONS, WriteOptions
from orchestra.apiserver.verbs.applying import ApplyingWriter
from orchestra.apiserver.verbs.deleting import is_dry_run
from orchestra.apiserver.verbs.evicting import EVICTION_API_CAUSE, EvictionCause
from orchestra.apiserver.verbs.pod_batches import PodSeries
from orchestra.apiserver.writes.operations import BindWrite, PhaseChangeWrite, UpdateWrite
from orchestra.objects.copying import copy_of
from orchestra.objects.generic import lifecycle, requests
from orchestra.objects.kinds import NODE, POD, ApiObject, Kind
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.pods.labels import topology_labels_for
from orchestra.pb import core, meta, policy

_BINDING: Final = ObjectType("v1", "Binding")
_EVICTION: Final = ObjectType("policy/v1", "Eviction")
# The legacy resource `bindings`, an alternative to `pods/binding`. A Binding is never stored and has no
# number in the gRPC API, hence 0.
_BINDINGS: Final = Resource(Kind(0, "Binding", "bindings"))


class PodWriter(ApplyingWriter):
    """Adds the verbs for pods."""

    def series(self, template: core.Pod, owner: ApiObject | None = None) -> PodSeries:
        """Returns a factory that creates many pods from one template, which is made from `owner`.

        The caller must not change the template while it uses the factory.
        """
        return PodSeries(template, owner, self._retrier, self.clock, self.new_uid, self._suffix)

    async def report_status(
        self, namespace: str, name: str, uid: str, status_after: Callable[[core.Pod], core.PodStatus | None]
    ) -> None:
        """Replaces a pod's status, faster than the general read-modify-write verb `mutate` would.

        `status_after` gets the stored pod, which it must not change. It returns the new status, or None to
        write nothing. Raises: Conflict when the pod has another uid; Invalid; NotFound.
        """

        async def request(old: core.Pod) -> UpdateWrite | None:
            lifecycle.check_same_object(POD, old.metadata, uid)
            if (status := status_after(old)) is None:
                return None
            new = copy_of(old)
            new.status.CopyFrom(status)
            request_type = PhaseChangeWrite if status.phase != old.status.phase else UpdateWrite
            return request_type(POD, new, old, subresource="status")

        await self._retrier.run_optimistically(POD, namespace, name, request)

    async def evict(
        self,
        namespace: str,
        name: str,
        options: meta.DeleteOptions | None = None,
        cause: EvictionCause = EVICTION_API_CAUSE,
        *,
        write_options: WriteOptions = DEFAULT_OPTIONS,
    ) -> tuple[core.Pod, bool]:
        """Deletes a pod if its disruption budgets allow that. Returns its last state, and whether it is gone.

        `cause` has the reason for the pod's condition DisruptionTarget. The default is the Eviction API's.
        Raises: the errors of `delete`, and TooManyRequests if a budget forbids the eviction.
        """
        if not cause.is_delete:
            # Webhooks run before the budgets are checked, because some operators use an eviction webhook as
            # the signal to move the pod themselves.
            metadata = meta.ObjectMeta(namespace=namespace, name=name)
            dry_run = is_dry_run(options)
            requested = policy.Eviction(
                metadata=metadata, deleteOptions=options if options and options.ByteSize() else None
            )
            eviction = await self.review_dispatcher.review_subresource(
                POD,
                "eviction",
                namespace,
                name,
                _EVICTION,
                requested,
                dry_run=dry_run,
                write_options=write_options,
            )
            if eviction is not requested:
                # A mutating webhook has changed the Eviction. Its options apply, except for dryRun.
                options = copy_of(eviction.deleteOptions)
                options.dryRun[:] = ["All"] if dry_run else []
        request = partial(self._evictor.request, options, cause, write_options)
        written = await self._retrier.run(POD, namespace, name, request)
        return written.obj, written.removed

    async def bind(
        self,
        namespace: str,
        name: str,
        uid: str,
        node_name: str,
        *,
        annotations: Mapping[str, str] | None = None,
        labels: Mapping[str, str] | None = None,
        own_annotations: Mapping[str, str] | None = None,
        node_labels: Mapping[str, str] | None = None,
        resource_version: str = "",
        dry_run: bool = False,
        write_options: WriteOptions = DEFAULT_OPTIONS,
        is_subresource: bool = True,
    ) -> None:
        """Binds a pod to a node, and adds the annotations, the labels and the node's topology labels to it.

        own_annotations: those of the built-in scheduler, which alone may set Orchestra's.
        node_labels: the labels of the node, if the caller knows them. That saves a read.
        is_subresource: whether the request is for `pods/binding` rather than the legacy resource `bindings`.
        Raises: Conflict if the pod is bound already, has scheduling gates, is being deleted, or has another
        uid or resourceVersion.
        """
        if node_labels is None:
            target = await self._lookups.get_uncached(NODE, node_name, "")
            node_labels = {} if target is None else target.metadata.labels

        async def review_binding(added_labels: Mapping[str, str]) -> core.Binding:
            metadata = meta.ObjectMeta(
                namespace=namespace,
                name=name,
                uid=uid,
                resourceVersion=resource_version,
                annotations=annotations,
                labels=added_labels,
            )
            requested = core.Binding(
                metadata=metadata, target=core.ObjectReference(kind="Node", name=node_name)
            )
            resource = POD if is_subresource else _BINDINGS
            subresource = "binding" if is_subresource else ""
            # `trusts_cache` skips rereading the webhook configurations if no cached one matches. No webhook
            # is missed: the transaction that writes the pod checks that the cache is current, and if it is
            # not, `request` runs again.
            binding: core.Binding = await self.review_dispatcher.review_subresource(
                resource,
                subresource,
                namespace,
                name,
                _BINDING,
                requested,
                dry_run=dry_run,
                write_options=write_options,
                trusts_cache=not dry_run,
            )
            return binding

        async def request(old: core.Pod) -> BindWrite:
            node = node_name
            added = annotations
            added_labels: Mapping[str, str] = {**(labels or {}), **topology_labels_for(old, node_labels)}
            if dry_run or not self.review_dispatcher.configurations.current.is_empty:
                binding = await review_binding(added_labels)
                node = binding.target.name
                added = binding.metadata.annotations
                added_labels = binding.metadata.labels
            requests.check_uid(POD, namespace, name, uid, old.metadata.uid)
            lifecycle.check_same_object(POD, old.metadata, "", resource_version)
            bound = lifecycle.prepare_binding(old, node, now_ns=self.clock.wall_ns())
            if added:
                # This skips privileged annotations, such as orchestra.dev/*, which a binding must not set.
                requests.annotate(bound.metadata, added)
            if added_labels:
                bound.metadata.labels.update(added_labels)
            if own_annotations:
                bound.metadata.annotations.update(own_annotations)
            return BindWrite(
                POD,
                bound,
                old,
                subresource="binding",
                dry_run=dry_run,
                write_options=write_options,
                skips_reviewers=True,
            )

        # Unlike an API request, the built-in scheduler has no field manager. It may start from a stale copy
        # of the pod, unless webhooks or policies are configured: those must not be called for a pod that has
        # changed or is gone.
        is_optimistic = (
            not dry_run
            and not write_options.manager
            and self.review_dispatcher.configurations.current.is_empty
        )
        await (self._retrier.run_optimistically if is_optimistic else self._retrier.run)(
            POD, namespace, name, request
        )
