"""All networking of a node: the pod network, Services, NetworkPolicies and DNS.

Start reading at `node_network.py`. It decides whether the node gets a pod network, in which pods have
addresses of their own, and coordinates the other parts.

With a pod network, `routing` sets up the routes to other nodes' pods, `pod_network` connects each pod, and
`netfilter` implements Services in the kernel. Without a pod network, all pods use the node's IP address, even
without `hostNetwork`, and cluster IPs do not work. The package `fallback` then assigns each Service a
loopback address instead. `userspace_proxy` listens there, and forwards connections to the endpoints.
"""
