"""Explains why a pod gets no node, and which change would help. See docs/why.md.

The command `orchestra why` runs it, and so does a master when the dashboard asks for such an explanation. The
scheduler keeps no record of its decisions, so this package reads the cluster and simulates those decisions
with `control/scheduling/advice`.

Start with `query`. `cluster_reader` reads the objects, and `storage` simulates claims and their volumes.
`subjects` collects the pods to simulate, including those that a workload has not created yet, and `admission`
applies admission to the latter. `sentences` words the result.
"""
