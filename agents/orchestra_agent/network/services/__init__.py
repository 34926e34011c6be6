"""The node's copy of the cluster's Services and EndpointSlices, and the choice of each port's endpoints.

Start reading at `catalog.py`, which stores the objects. The packages `netfilter`, `userspace_proxy`, `dns`,
`load_balancer` and `ingress` all work from that catalog. `endpoints.py` chooses endpoints as kube-proxy does,
and `frontends.py` turns a Service into the address translations that the kernel has to make.
"""
