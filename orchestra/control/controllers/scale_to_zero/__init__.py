"""Puts unused workloads to sleep and wakes them. docs/scale-to-zero.md describes the steps.

`sleepers.py` knows which workloads may sleep, `controller.py` carries out what `plans/sleep.py` decides, and
`surveys.py` asks the nodes. Only the first is loaded before the cluster has such a workload.
"""
