"""The connection from a node's agent (its daemon, like the kubelet) to the masters (the control plane).

The package `session` keeps a gRPC stream open to the leading master, the one that is elected to run the
controllers. The package `identity` manages the TLS credentials with which the node authenticates.
"""
