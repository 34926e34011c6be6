"""All networking of a node: the pod network, Services, NetworkPolicies, DNS and the ingress proxy.

`node_network.py` decides whether pods get addresses of their own, and coordinates the other parts. With a pod
network, `routing` reaches other nodes, `pod_network` connects each pod, and `netfilter` implements Services
in the kernel. Without one, `userspace_proxy` and `fallback` serve Services.
"""
