"""LoadBalancer addresses: the agents on a link elect one node for each, which answers ARP and NDP for it."""
