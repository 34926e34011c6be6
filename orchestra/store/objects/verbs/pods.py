"""Binding and eviction as verbs of the store. Webhooks see each as the CREATE of an object of its own."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from orchestra.objects.copying import copy_of
from orchestra.objects.generic import lifecycle, strict
from orchestra.objects.kinds import POD, Kind
from orchestra.objects.kinds.resources import Resource
from orchestra.pb import core, meta, policy
from orchestra.store.objects.admission.attributes import Part
from orchestra.store.objects.options import DEFAULT_OPTIONS, WriteOptions
from orchestra.store.objects.verbs.applying import ApplyingWriter
from orchestra.store.objects.verbs.deleting import is_dry_run
from orchestra.store.objects.verbs.evicting import BY_API, Cause
from orchestra.store.objects.verbs.pod_batches import PodSeries
from orchestra.store.objects.writes.operations import Bind, NewPhase, Update

_BINDING: Final = Part("v1", "Binding")
_EVICTION: Final = Part("policy/v1", "Eviction")
# The older way to bind, which stores nothing under its name.
_BINDINGS: Final = Resource(Kind(0, "Binding", "bindings"))


class PodWriter(ApplyingWriter):
    """The Writer with the verbs that only pods have."""

    def series(self, template: core.Pod) -> PodSeries:
        """Returns what creates pods from a template, which must not change meanwhile."""
        return PodSeries(template, self._retrier, self.clock, self.new_uid, self._suffix)

    async def report_status(
        self, namespace: str, name: str, uid: str, status_after: Callable[[core.Pod], core.PodStatus | None]
    ) -> None:
        """Replaces a pod's status, as mutate() of that subresource would, and with less work.

        `status_after` gets the stored pod, which is shared. It returns the new status, or None to write
        nothing. Raises: Conflict when the pod has another uid; Invalid; NotFound.
        """

        async def request(old: core.Pod) -> Update | None:
            lifecycle.check_same_object(POD, old.metadata, uid)
            if (status := status_after(old)) is None:
                return None
            new = copy_of(old)
            new.status.CopyFrom(status)
            sort = NewPhase if status.phase != old.status.phase else Update
            return sort(POD, new, old, "status")

        await self._retrier.run_hopefully(POD, namespace, name, request)

    async def evict(
        self,
        namespace: str,
        name: str,
        options: meta.DeleteOptions | None = None,
        cause: Cause = BY_API,
        *,
        how: WriteOptions = DEFAULT_OPTIONS,
    ) -> tuple[core.Pod, bool]:
        """delete(), for a pod, within its disruption budgets. Raises: also TooManyRequests if one refuses."""
        if not cause.is_delete:
            # Webhooks come before budgets: operators move a pod themselves when they hear of its eviction.
            metadata = meta.ObjectMeta(namespace=namespace, name=name)
            dry_run = is_dry_run(options)
            asked = policy.Eviction(
                metadata=metadata, deleteOptions=options if options and options.ByteSize() else None
            )
            eviction = await self.reviewing.review_part(
                POD, "eviction", namespace, name, _EVICTION, asked, dry_run=dry_run, how=how
            )
            if eviction is not asked:
                options = copy_of(eviction.deleteOptions)
                options.dryRun[:] = ["All"] * dry_run
        request = partial(self._evictor.request, options, cause, how)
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
        resource_version: str = "",
        dry_run: bool = False,
        how: WriteOptions = DEFAULT_OPTIONS,
        is_subresource: bool = True,
    ) -> None:
        """Binds a pod to a node, and adds the annotations to it.

        is_subresource: the request names `pods/binding`, and not `bindings`.
        Raises: Conflict if it is bound, gated or being deleted, or has another uid or resourceVersion.
        """

        async def reviewed() -> core.Binding:
            metadata = meta.ObjectMeta(
                namespace=namespace,
                name=name,
                uid=uid,
                resourceVersion=resource_version,
                annotations=annotations,
            )
            asked = core.Binding(metadata=metadata, target=core.ObjectReference(kind="Node", name=node_name))
            resource = POD if is_subresource else _BINDINGS
            part = "binding" * is_subresource
            # The transaction of the binding finds out if the known configurations are outdated.
            binding: core.Binding = await self.reviewing.review_part(
                resource, part, namespace, name, _BINDING, asked,
                dry_run=dry_run, how=how, trusts_copy=not dry_run,
            )  # fmt: skip
            return binding

        async def request(old: core.Pod) -> Bind:
            node = node_name
            added = annotations
            if dry_run or not self.reviewing.configurations.current.is_empty:
                binding = await reviewed()
                node = binding.target.name
                added = binding.metadata.annotations
            if how.strict:
                strict.check_uid(POD, namespace, name, uid, old.metadata.uid)
            lifecycle.check_same_object(POD, old.metadata, uid, resource_version)
            bound = lifecycle.prepare_binding(old, node, now_ns=self.clock.wall_ns())
            if added:
                strict.annotate(bound.metadata, added)
            return Bind(POD, bound, old, "binding", dry_run, how, is_reviewed=True)

        # A webhook of the Binding is not to be called for a pod that may be outdated.
        is_plain = not dry_run and not how.manager and self.reviewing.configurations.current.is_empty
        await (self._retrier.run_hopefully if is_plain else self._retrier.run)(POD, namespace, name, request)
