"""Admission by namespace: it has to exist, must not be ending, and may demand a level of Pod Security."""

from functools import partial

from orchestra.base.errors import Violation, not_found
from orchestra.objects.kinds import NAMESPACE, POD, Kind
from orchestra.objects.pods.admission.pod_security import PRIVILEGED, level_of, violations
from orchestra.objects.pods.isolation import CONFINED, DEVICES, NODE_FILES
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.pb import core
from orchestra.store.objects.admission.contract import CREATE, DELETE, UPDATE, Operation, Request
from orchestra.store.objects.admission.lookups import InformedPlugin
from orchestra.store.objects.authors import AUTHOR

# Created with the cluster; cannot be deleted.
PERMANENT = ("default", "kube-system")
# A controller creates this one. It cannot be deleted either.
PUBLIC = "kube-public"


class NamespaceLifecycle(InformedPlugin):
    """Lets objects be created only in a namespace that is active, and keeps the permanent namespaces."""

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        return operation is DELETE if kind is NAMESPACE else operation is CREATE and kind.namespaced

    async def mutate(self, request: Request) -> None:
        if request.operation is DELETE:
            if request.name in (*PERMANENT, PUBLIC):
                raise request.forbidden("this namespace may not be deleted")
            return
        name = request.namespace
        namespace = await self._facts.one(request, NAMESPACE, name)
        if namespace is None:
            raise not_found(NAMESPACE.resource, name)
        if namespace.metadata.HasField("deletionTimestamp"):
            raise request.forbidden(
                f"unable to create new content in namespace {name} because it is being terminated",
                Violation(
                    "metadata.namespace", f"namespace {name} is being terminated", "NamespaceTerminating"
                ),
            )


class PodSecurity(InformedPlugin[core.Pod]):
    """Enforces the namespace's level of Pod Security, and gives its pods the annotation CONFINED.

    An update is checked if it gives the pod another container, image or device.
    """

    kinds = (POD,)
    operations = (CREATE, UPDATE)
    subresources = ("", "ephemeralcontainers")

    async def admit(self, request: Request[core.Pod]) -> None:
        pod = request.obj
        if request.old is not None and _additions(pod) == _additions(request.old):
            return
        if mirrored_hash(pod) and AUTHOR.get().is_exempt:
            # It shows a node's proxy, and no agent runs a mirror.
            return
        namespace = await self._facts.one(request, NAMESPACE, request.namespace)
        level = PRIVILEGED if namespace is None else level_of(namespace.metadata.labels, "enforce")
        if level != PRIVILEGED:
            if wrong := await request.aside(partial(violations, pod, level)):
                raise request.forbidden(f"violates {wrong}")
            pod.metadata.annotations[CONFINED] = level


def _additions(pod: core.Pod) -> tuple[int, list[str], dict[str, str]]:
    """What can give a running pod more privileges, or another program the ones that it has."""
    spec = pod.spec
    annotations = pod.metadata.annotations
    asked = {key: value for key, value in annotations.items() if key.startswith((DEVICES, NODE_FILES))}
    return (
        len(spec.ephemeralContainers),
        [each.image for each in (*spec.initContainers, *spec.containers)],
        asked,
    )
