"""Services of the type LoadBalancer: announces their addresses, and answers health checks.

The agents on one link elect a node for each address, which then answers ARP and NDP for it (`announcer.py`).
External load balancers check the node (`health_ports.py`) or one Service (`service_health.py`).
"""
