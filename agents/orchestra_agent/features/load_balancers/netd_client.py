"""The agent's side of the announcer, which runs in netd."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.features.load_balancers.settings import AnnouncerSettings
from orchestra_agent.features.load_balancers.sites import other_sites
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

if TYPE_CHECKING:
    from orchestra_agent.features.load_balancers.netd_part import AnnouncerPart
    from orchestra_agent.network.netd.client import Netd
    from orchestra_agent.network.servers import ForwardingState


class AnnouncerClient:
    """netd calls `record` and `alarm`, which are as in `Announcer`."""

    def __init__(
        self,
        netd: "Netd",
        node: str,
        record: Callable[[core.Service, RecordEvent], None],
        alarm: Callable[[], None],
    ) -> None:
        self._node = node
        self.record = record
        self.alarm = alarm
        self._part: AnnouncerPart = netd.settings("announcer")
        netd.targets["announcer"] = self
        netd.needed.set()

    def update(self, state: "ForwardingState | None") -> None:
        settings = None
        if state is not None:
            settings = AnnouncerSettings(
                str(state.layout.address),
                state.can_serve,
                state.is_healthy,
                state.layout.load_balancer_pool,
                other_sites(state.nodes.values(), state.nodes.get(self._node) or wire.NodeNetwork()),
            )
        self._part.set_settings(settings)
