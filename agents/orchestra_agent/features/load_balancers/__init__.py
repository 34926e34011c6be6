"""Services of the type LoadBalancer: announces their addresses, and answers health checks.

As in MetalLB's layer 2 mode, the agents on one Ethernet segment elect a node for each address, which then
answers ARP and NDP for it. Start reading at `announcer.py`. See docs/how-to/load-balancers.md.

The health checks come from an external load balancer, such as a cloud's.
"""
