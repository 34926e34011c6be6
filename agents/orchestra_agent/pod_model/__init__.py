"""The node agent's decisions about pods: what a manifest means on this node, and what a pod does next.

`spec` interprets manifests, and `lifecycle` is the state machine of a pod. The package `pods` carries out the
results. This package is pure: its code must not do I/O or read a clock.
"""
