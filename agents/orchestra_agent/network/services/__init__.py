"""The cluster's Services and EndpointSlices as this node knows them, and the endpoints of each port.

`catalog.py` is the node's one copy of them. The packages `netfilter`, `userspace_proxy`, `dns`,
`load_balancer` and `ingress` all work from it.
"""
