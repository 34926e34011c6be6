"""Admission plugins that depend on an object's namespace: Kubernetes' NamespaceLifecycle and PodSecurity."""

from functools import partial

from orchestra.apiserver.admission.contract import CREATE, DELETE, UPDATE, Operation, Request
from orchestra.apiserver.admission.lookups import LookupPlugin
from orchestra.apiserver.authors import AUTHOR
from orchestra.base.errors import Violation, not_found
from orchestra.objects.kinds import NAMESPACE, POD, SERVICE, Kind
from orchestra.objects.network.published_ports import HOST_PORTS_CLASS, ports_id, publishes_ports
from orchestra.objects.pods.admission.pod_security import PRIVILEGED, level_of, pinned_minor, violations
from orchestra.objects.pods.isolation import CONFINED, DEVICES_ANNOTATION, NODE_FILES
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.pb import core

# These namespaces are created with the cluster, and cannot be deleted.
PERMANENT_NAMESPACES = ("default", "kube-system")
# This namespace cannot be deleted either, but is created later, by `controllers/system_objects.py`.
PUBLIC_NAMESPACE = "kube-public"


class NamespaceLifecycle(LookupPlugin):
    """Refuses creates in a missing or terminating namespace, and the deletion of the system's namespaces."""

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        return operation is DELETE if kind is NAMESPACE else operation is CREATE and kind.namespaced

    async def mutate(self, request: Request) -> None:
        if request.operation is DELETE:
            if request.name in (*PERMANENT_NAMESPACES, PUBLIC_NAMESPACE):
                raise request.forbidden("this namespace may not be deleted")
            return
        name = request.namespace
        namespace = await self._lookups.get(request, NAMESPACE, name)
        if namespace is None:
            raise not_found(NAMESPACE.resource, name)
        if namespace.metadata.HasField("deletionTimestamp"):
            raise request.forbidden(
                f"unable to create new content in namespace {name} because it is being terminated",
                Violation(
                    "metadata.namespace", f"namespace {name} is being terminated", "NamespaceTerminating"
                ),
            )


class PodSecurity(LookupPlugin[core.Pod]):
    """Enforces the namespace's Pod Security level, and stores any level but `privileged` in a pod annotation.

    An update is checked only if it adds a container, changes an image, or changes Orchestra's annotations for
    access to the node: DEVICES_ANNOTATION (its devices) and NODE_FILES (its file system).
    """

    kinds = (POD,)
    operations = (CREATE, UPDATE)
    subresources = ("", "ephemeralcontainers")

    async def admit(self, request: Request[core.Pod]) -> None:
        pod = request.obj
        if request.old is not None and _security_relevant_parts(pod) == _security_relevant_parts(request.old):
            return
        is_mirror_pod = bool(mirrored_hash(pod))
        # Some of the control plane's own writes are exempt, such as that of the proxy's mirror pod.
        if is_mirror_pod and AUTHOR.get().is_exempt:
            # A static pod runs whether or not its mirror pod is admitted. A rejection would only hide it from
            # users.
            return
        namespace = await self._lookups.get(request, NAMESPACE, request.namespace)
        labels = {} if namespace is None else namespace.metadata.labels
        level = level_of(labels, mode="enforce")
        if level != PRIVILEGED:
            minor = pinned_minor(labels, mode="enforce")
            if violated := await request.run_pure_step(partial(violations, pod, level, minor)):
                raise request.forbidden(f"violates {violated}")
            # A container without an image runs on the node's file system. This annotation tells the node to
            # hide most of that file system, except programs and libraries.
            pod.metadata.annotations[CONFINED] = level


class PublishedPortsSecurity(LookupPlugin[core.Service]):
    """Refuses published ports in a namespace whose Pod Security level forbids hostPorts.

    Such a Service takes its ports on all nodes. An update is checked only if it changes what is published.
    """

    kinds = (SERVICE,)
    operations = (CREATE, UPDATE)

    async def admit(self, request: Request[core.Service]) -> None:
        service = request.obj
        old = request.old
        if not publishes_ports(service):
            return
        if old is not None and publishes_ports(old) and ports_id(old) == ports_id(service):
            return
        namespace = await self._lookups.get(request, NAMESPACE, request.namespace)
        level = PRIVILEGED if namespace is None else level_of(namespace.metadata.labels, mode="enforce")
        if level != PRIVILEGED:
            raise request.forbidden(
                f'violates PodSecurity "{level}:latest": like a hostPort, the loadBalancerClass '
                f"{HOST_PORTS_CLASS} takes ports of the nodes"
            )


def _security_relevant_parts(pod: core.Pod) -> tuple[int, list[str], dict[str, str]]:
    """Returns the updatable parts of a pod that decide which programs run, and with which privileges."""
    spec = pod.spec
    annotations = pod.metadata.annotations
    requested = {
        key: value for key, value in annotations.items() if key.startswith((DEVICES_ANNOTATION, NODE_FILES))
    }
    return (
        len(spec.ephemeralContainers),
        [each.image for each in (*spec.initContainers, *spec.containers)],
        requested,
    )
