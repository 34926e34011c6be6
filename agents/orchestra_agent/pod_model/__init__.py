"""The pod logic of the node agent (Orchestra's kubelet). It is pure: it must not do I/O or read a clock.

The subpackage `spec` computes the settings of containers from a pod's manifest, such as environment variables
and resource limits. The subpackage `lifecycle` is the state machine that decides when to start and stop
containers. The sibling package `pods` carries out those decisions, and does the I/O.
"""
