"""Admission of Nodes."""

from typing import TYPE_CHECKING

from orchestra.objects.kinds import NODE
from orchestra.objects.pods.admission.default_tolerations import NOT_READY_TAINT
from orchestra.store.objects.admission.contract import Plugin, Request

if TYPE_CHECKING:
    from orchestra.pb import core


class NewNodeTaint(Plugin["core.Node"]):
    """Keeps pods off a Node that a caller creates, until its agent connects. An agent's own Node is ready."""

    kinds = (NODE,)
    needs_caller = True

    async def mutate(self, request: "Request[core.Node]") -> None:
        taints = request.obj.spec.taints
        if not any((each.key, each.effect) == (NOT_READY_TAINT, "NoSchedule") for each in taints):
            taints.add(key=NOT_READY_TAINT, effect="NoSchedule")
