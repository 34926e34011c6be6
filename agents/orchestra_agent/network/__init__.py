"""All networking of a node: the pod network, Services, NetworkPolicies, DNS and the ingress proxy.

Start reading at `node_network.py`. It decides whether the node gets a pod network, in which pods have
addresses of their own, and coordinates the other parts. With a pod network, `routing` reaches other nodes,
`pod_network` connects each pod, and `netfilter` implements Services in the kernel. Without a pod network,
pods share the node's network, and `userspace_proxy` and `fallback` serve Services.
"""
