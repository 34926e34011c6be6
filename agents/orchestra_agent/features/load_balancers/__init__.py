"""Announces the addresses of LoadBalancer Services, and serves their healthCheckNodePorts.

As in MetalLB's layer 2 mode, the agents on one Ethernet segment elect a node for each address, which then
answers ARP and NDP for it. Start reading at `announcer.py`. See docs/how-to/load-balancers.md.
"""
