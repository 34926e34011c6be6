import random

from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.userspace_proxy.proxy import NodePortProxy
from orchestra_agent.network.userspace_proxy.server import ProxyServer


class LocalProxy(NodePortProxy):
    """The userspace proxy of node n1, with its server in this process."""

    def __init__(self, address, create_gates=None):
        catalog = ServiceCatalog()
        self.server = ProxyServer("n1", catalog, random.Random(7), create_gates)
        super().__init__("n1", address, catalog, self.server)
