"""Scales idle workloads to zero replicas, and back up when a connection arrives.

`master/tree/controllers.py` starts it once a workload has the annotation `orchestra.dev/sleep-after`. Start
with `plans.py`, which decides the next step of each workload. The core tracks those workloads and their use,
in `control/controllers/network`. See docs/how-to/scale-to-zero.md.
"""
