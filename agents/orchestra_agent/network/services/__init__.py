"""The node's copy of the cluster's Services and EndpointSlices, and which endpoints get a Service's traffic.

Start reading at `catalog.py`, which stores the objects. The packages `netfilter`, `userspace_proxy`, `dns`,
`load_balancer` and `ingress` all work from that catalog. `endpoints.py` chooses endpoints as kube-proxy does.
`frontends.py` lists the addresses of a Service, such as cluster IPs and node ports, with their DNAT targets.
"""
