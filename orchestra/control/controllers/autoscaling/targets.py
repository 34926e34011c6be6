"""Reads and writes the scale subresource of the workload that a HorizontalPodAutoscaler scales.

This *target* (spec.scaleTargetRef) is a built-in or custom object, or else an object of an aggregated API
server, whose kind is a `RemoteKind`.
"""

from typing import Final

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.authors import AUTHOR
from orchestra.apiserver.options import WriteOptions
from orchestra.base.errors import NotFound
from orchestra.control.controllers.aggregation.apis import AggregatedApis
from orchestra.control.controllers.aggregation.client import RemoteKind
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds.resources import Resource
from orchestra.pb import autoscaling
from orchestra.pb import autoscaling_v2 as v2

# The field manager of the writes. Tools such as Argo CD are configured to ignore the fields of this manager.
_MANAGER: Final = "kube-controller-manager"


def group_of(reference: v2.CrossVersionObjectReference) -> str:
    """Returns the API group that a reference names."""
    return reference.apiVersion.rpartition("/")[0]


class ScaleTargets:
    """Reads and writes the targets' scale subresources. Its methods raise only ApiError."""

    def __init__(self, objects: ObjectStore, apis: AggregatedApis) -> None:
        self._objects = objects
        self._apis = apis

    def resource(self, reference: v2.CrossVersionObjectReference) -> Resource | RemoteKind:
        """Returns the resource that a reference names, or else the same kind in another version of the group.

        Raises: NotFound.
        """
        kinds = self._objects.kinds
        group = group_of(reference)
        exact_version = kinds.named(reference.apiVersion, reference.kind)
        if exact_version is not None and exact_version.scalable:
            return exact_version
        candidates = [each for each in kinds.resources(group) if each.kind == reference.kind]
        if candidates:
            return next((each for each in candidates if each.scalable), candidates[0])
        if (remote := self._apis.kind_named(group, reference.kind)) is None:
            raise NotFound(f'no matches for kind "{reference.kind}" in group "{group}"')
        return remote

    async def scale(self, autoscaler: v2.HorizontalPodAutoscaler) -> autoscaling.Scale:
        """Reads the target's scale."""
        namespace = autoscaler.metadata.namespace
        reference = autoscaler.spec.scaleTargetRef
        if self._objects.kinds.in_group(group_of(reference), reference.kind) is None:
            # No version of the kind is known. Its CustomResourceDefinition may be very new, so wait until
            # this master's cache of CRDs is up to date.
            await self._objects.crd_cache.catch_up()
        resource = self.resource(reference)
        # A user who may create autoscalers in one namespace must not be able to scale cluster-scoped objects.
        if not resource.namespaced:
            raise NotFound(f"a {reference.kind} is in no namespace, so an autoscaler cannot scale it")
        if isinstance(resource, RemoteKind):
            # The remote server may be slow, so let an extra worker serve the other autoscalers meanwhile.
            with AUTHOR.get().waiting():
                return await self._apis.client.scale(resource, namespace, reference.name)
        return await self._objects.scale(resource.stored, namespace, reference.name, _crd_version(resource))

    async def rescale(
        self, autoscaler: v2.HorizontalPodAutoscaler, scale: autoscaling.Scale, replicas: int
    ) -> None:
        """Sets the replicas. It fails if another client has changed them since `scale` was read.

        For a `RemoteKind`, the precondition is the resourceVersion of `scale` instead.
        """
        resource = self.resource(autoscaler.spec.scaleTargetRef)
        wanted = copy_of(scale)
        wanted.spec.replicas = replicas
        if isinstance(resource, RemoteKind):
            with AUTHOR.get().waiting():
                await self._apis.client.update_scale(resource, wanted)
            return
        # The precondition is the old number of replicas, so that a write of the target's status is no
        # conflict.
        wanted.metadata.ClearField("resourceVersion")
        options = WriteOptions(manager=_MANAGER, resource=_crd_version(resource))
        await self._objects.update_scale(resource.stored, wanted, scale.spec.replicas, write_options=options)


def _crd_version(resource: Resource) -> Resource | None:
    """Returns the version of a custom kind through which to scale it, or None for a built-in kind."""
    return None if resource.stored.is_built_in else resource
