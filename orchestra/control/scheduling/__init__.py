"""The scheduler, which chooses a node for each pod. See docs/concepts/scheduling.md.

Start at `scheduler.py`. The modules here read API objects through informers, and write them to the store. The
subpackages do no I/O, so the command line and the node autoscaler also use them to simulate scheduling.
"""
