"""Reads and writes the scale of an autoscaler's target: a built-in or custom object, or an aggregated one."""

from typing import Final

from orchestra.base.errors import NotFound
from orchestra.control.controllers.aggregation.apis import AggregatedApis
from orchestra.control.controllers.aggregation.client import RemoteKind
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds.resources import Resource
from orchestra.pb import autoscaling
from orchestra.pb import autoscaling_v2 as v2
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.authors import AUTHOR
from orchestra.store.objects.options import WriteOptions

# Tools such as Argo CD are told by this name to leave the replicas alone.
_MANAGER: Final = "kube-controller-manager"


def group_of(reference: v2.CrossVersionObjectReference) -> str:
    """The API group that a reference names."""
    return reference.apiVersion.rpartition("/")[0]


class Targets:
    """Every method raises ApiError only."""

    def __init__(self, objects: ObjectStore, apis: AggregatedApis) -> None:
        self._objects = objects
        self._apis = apis

    def resource(self, reference: v2.CrossVersionObjectReference) -> Resource | RemoteKind:
        """What a reference is to. As in Kubernetes, any version of its group will do. Raises: NotFound."""
        kinds = self._objects.kinds
        group = group_of(reference)
        named = kinds.named(reference.apiVersion, reference.kind)
        if named is not None and named.scalable:
            return named
        forms = [each for each in kinds.resources(group) if each.kind == reference.kind]
        if forms:
            return next((each for each in forms if each.scalable), forms[0])
        if (remote := self._apis.kind_named(group, reference.kind)) is None:
            raise NotFound(f'no matches for kind "{reference.kind}" in group "{group}"')
        return remote

    async def scale(self, autoscaler: v2.HorizontalPodAutoscaler) -> autoscaling.Scale:
        """Reads the target's scale."""
        namespace = autoscaler.metadata.namespace
        reference = autoscaler.spec.scaleTargetRef
        if self._objects.kinds.in_group(group_of(reference), reference.kind) is None:
            await self._objects.defined.catch_up()
        form = self.resource(reference)
        # Otherwise the right to create an autoscaler would reach beyond its namespace.
        if not form.namespaced:
            raise NotFound(f"a {reference.kind} is in no namespace, so an autoscaler cannot scale it")
        if isinstance(form, RemoteKind):
            # Another worker takes over while this one waits.
            with AUTHOR.get().waiting():
                return await self._apis.client.scale(form, namespace, reference.name)
        return await self._objects.scale(form.stored, namespace, reference.name, _version(form))

    async def rescale(
        self, autoscaler: v2.HorizontalPodAutoscaler, scale: autoscaling.Scale, replicas: int
    ) -> None:
        """Sets the replicas, unless somebody has changed them since `scale` was read."""
        form = self.resource(autoscaler.spec.scaleTargetRef)
        wanted = copy_of(scale)
        wanted.spec.replicas = replicas
        if isinstance(form, RemoteKind):
            with AUTHOR.get().waiting():
                await self._apis.client.update_scale(form, wanted)
            return
        # A write of the target's status is no reason to fail.
        wanted.metadata.ClearField("resourceVersion")
        how = WriteOptions(manager=_MANAGER, view=_version(form))
        await self._objects.update_scale(form.stored, wanted, scale.spec.replicas, write_options=how)


def _version(form: Resource) -> Resource | None:
    return None if form.stored.is_built_in else form
