"""Services of the type LoadBalancer: announces their addresses, and answers health checks.

As in MetalLB's layer 2 mode, the node agents on one Ethernet segment elect a node for each address, which
then answers ARP and NDP for it. Start reading at `announcer.py`. External load balancers check the health of
the node (`health_ports.py`) or of one Service (`service_health.py`). See docs/load-balancers.md.
"""
