"""The admission plugin for Nodes, which corresponds to Kubernetes' TaintNodesByCondition."""

from typing import TYPE_CHECKING

from orchestra.objects.kinds import NODE
from orchestra.objects.pods.admission.default_tolerations import NOT_READY_TAINT
from orchestra.store.objects.admission.contract import Plugin, Request

if TYPE_CHECKING:
    from orchestra.pb import core


class NewNodeTaint(Plugin["core.Node"]):
    """Taints a Node that is created through the API as not ready, so that it gets no pods yet.

    The taint is removed when the node agent (Orchestra's kubelet) connects to the control plane. If an agent
    connects and has no Node yet, the control plane creates the Node itself, without this taint.
    """

    kinds = (NODE,)
    # The plugin applies only to API requests, and not to Orchestra's own writes.
    needs_caller = True

    async def mutate(self, request: "Request[core.Node]") -> None:
        taints = request.obj.spec.taints
        if not any((each.key, each.effect) == (NOT_READY_TAINT, "NoSchedule") for each in taints):
            taints.add(key=NOT_READY_TAINT, effect="NoSchedule")
