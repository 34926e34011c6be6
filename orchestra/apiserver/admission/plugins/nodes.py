"""The admission plugins for Nodes, their Leases, and the labels and resizes of their pods."""

from typing import TYPE_CHECKING

from orchestra.apiserver.admission.contract import UPDATE, Plugin, Request
from orchestra.apiserver.admission.lookups import LookupPlugin
from orchestra.base.errors import AlreadyExists, Violation
from orchestra.objects.kinds import LEASE, NODE, POD
from orchestra.objects.nodes import AGENT_LABELS, LEASE_NAMESPACE
from orchestra.objects.pods.admission.default_tolerations import NOT_READY_TAINT
from orchestra.objects.pods.labels import topology_labels_for

if TYPE_CHECKING:
    from orchestra.pb import coordination, core


class NewNodeTaint(Plugin["core.Node"]):
    """Taints a Node that is created through the API as not ready, so that it gets no pods yet.

    It corresponds to Kubernetes' TaintNodesByCondition. The taint is removed when the agent connects. If an
    agent connects and has no Node yet, the control plane creates the Node itself, without this taint.
    """

    kinds = (NODE,)
    needs_caller = True

    async def mutate(self, request: "Request[core.Node]") -> None:
        taints = request.obj.spec.taints
        if not any((each.key, each.effect) == (NOT_READY_TAINT, "NoSchedule") for each in taints):
            taints.add(key=NOT_READY_TAINT, effect="NoSchedule")


class DerivedLeaseExists(LookupPlugin["coordination.Lease"]):
    """Refuses to store the Lease of an agent's node, which exists already (see `objects/nodes/leases.py`).

    A stored copy, such as one that Velero restores, would hide the derived Lease and never be renewed.
    """

    kinds = (LEASE,)

    async def admit(self, request: "Request[coordination.Lease]") -> None:
        if request.namespace == LEASE_NAMESPACE:
            node = await self._lookups.get(request, NODE, request.name)
            if node is not None and AGENT_LABELS in node.metadata.annotations:
                message = f'{LEASE.resource} "{request.name}" already exists'
                raise AlreadyExists(message, kind=LEASE.resource, name=request.name)


class ResizeOnNode(LookupPlugin["core.Pod"]):
    """Refuses a resize that the agent of the pod's node would ignore, or that cannot fit."""

    kinds = (POD,)
    operations = (UPDATE,)
    subresources = ("resize",)

    async def admit(self, request: "Request[core.Pod]") -> None:
        from orchestra.objects.nodes import declared_features
        from orchestra.objects.pods.admission import resizes

        new = request.obj.spec
        old = request.existing.spec
        if not new.nodeName or new == old:
            return
        node = await self._lookups.get_uncached(NODE, new.nodeName, namespace="")
        declared = () if node is None else node.status.declaredFeatures
        needs = {
            declared_features.POD_LEVEL_RESIZE: resizes.resizes_pod_level(new, old),
            declared_features.INIT_CONTAINER_RESIZE: resizes.resizes_init_container(new, old),
        }
        if missing := ", ".join(
            name for name, is_needed in needs.items() if is_needed and name not in declared
        ):
            raise request.forbidden(
                f'pod update requires features {missing} which are not available on node "{new.nodeName}"'
            )
        why = "" if node is None else resizes.why_infeasible(new, node)
        if why:
            raise request.forbidden(why, Violation("", "", "NodeCapacity"))


class PodTopologyLabels(LookupPlugin["core.Pod"]):
    """Gives a pod that is created with a nodeName its node's zone and region. `bind` labels the others."""

    kinds = (POD,)

    async def mutate(self, request: "Request[core.Pod]") -> None:
        pod = request.obj
        if not pod.spec.nodeName:
            return
        # A Node's status changes too often for the Node to be a precondition.
        node = await self._lookups.get_uncached(NODE, pod.spec.nodeName, "")
        if node is not None:
            pod.metadata.labels.update(topology_labels_for(pod, node.metadata.labels))
