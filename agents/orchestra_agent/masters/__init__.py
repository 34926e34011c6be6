"""The connection from a node's agent to the masters, which run the cluster's control plane.

The package `session` keeps a gRPC stream open to the leading master. The package `identity` manages the TLS
credentials with which the node authenticates.
"""
