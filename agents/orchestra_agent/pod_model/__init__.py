"""Pure decisions about pods: what a manifest means on this node, and what a pod does next.

`spec` interprets manifests, and `lifecycle` is the state machine. The package `pods` carries out the results.
Code here must not do I/O or read a clock.
"""
