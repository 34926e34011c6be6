"""Explains why a pod gets no node, and which change would help. See docs/why.md.

It serves `orchestra why`, and a master runs it for the dashboard's diagnosis. The scheduler keeps no record
of its decisions, so this package reads the cluster and simulates them with `control/scheduling/advice`.

Start with `query`. `cluster_reader` and `storage` read the objects, `subjects` and `admission` build the pods
that do not exist yet, and `sentences` words the result.
"""
