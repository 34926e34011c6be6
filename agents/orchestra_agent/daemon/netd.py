"""The program netd, and its assembly. Each part is imported with the agent's first message to it.

Arguments: the node's name and tag, and the file descriptors of the link and of a rootless pod network.
"""

import sys
from typing import TYPE_CHECKING

from orchestra_agent.network.netd import processes

if TYPE_CHECKING:
    from orchestra_agent.network.dns.responder import ComposeView
    from orchestra_agent.network.netd.server import NetdServer, Part
    from orchestra_agent.network.userspace_proxy.server import Gates, PortsOf


def _dns(netd: "NetdServer") -> "Part":
    from orchestra_agent.network.netd.dns_part import DnsPart

    def load_compose_view() -> "ComposeView":
        from functools import partial

        from orchestra_agent.features.compose.directory import ComposeDirectory
        from orchestra_agent.features.compose.names import ComposeNames

        return partial(ComposeNames, ComposeDirectory(netd.catalog))

    return DnsPart(netd, load_compose_view)


def _proxy(netd: "NetdServer") -> "Part":
    from orchestra_agent.network.netd.proxy_part import ProxyPart

    def create_gates(ports_of: "PortsOf") -> "Gates":
        from orchestra_agent.features.scale_to_zero.proxy_ports import SleepingPorts

        return SleepingPorts(netd.posts("waker").wake, ports_of)

    return ProxyPart(netd.node, netd.catalog, create_gates=create_gates)


def _announcer(netd: "NetdServer") -> "Part":
    from orchestra_agent.features.load_balancers.netd_part import AnnouncerPart

    return AnnouncerPart(netd)


def _dns_meter(netd: "NetdServer") -> "Part":
    from orchestra_agent.features.component_metrics.netd_part import DnsMeterPart

    return DnsMeterPart(netd.target("dns").server)


def _vpn_names(netd: "NetdServer") -> "Part":
    from orchestra_agent.features.vpn.netd_part import RouteNamesPart

    return RouteNamesPart(netd)


def main() -> int:
    node = sys.argv[1]
    node_tag, link_fd, pod_network_fd = map(int, sys.argv[2:])
    predecessors = processes.become_netd(node_tag)

    import asyncio
    import logging
    import socket

    from orchestra.aio.lifetime import run_until_stopped
    from orchestra.base import log
    from orchestra_agent.daemon.background_log import logging_in_background
    from orchestra_agent.network.kernel import netns
    from orchestra_agent.network.netd.server import NetdServer
    from orchestra_agent.node import memory

    netns.pod_network.fd = pod_network_fd
    memory.limit_arenas()
    log.configure()
    loaders = {
        "dns": _dns,
        "proxy": _proxy,
        "announcer": _announcer,
        "dns-meter": _dns_meter,
        "vpn-names": _vpn_names,
    }

    async def serve(stop: asyncio.Event) -> int:
        netd = NetdServer(node, node_tag, socket.socket(fileno=link_fd), loaders)
        with logging_in_background():
            logging.getLogger().handlers[0].addFilter(netd.pass_to_agent)
            await netd.run(predecessors, stop)
        return 0

    return run_until_stopped(serve)


if __name__ == "__main__":
    sys.exit(main())
