"""Scales unused workloads to zero, and back up when a connection arrives. See docs/scale-to-zero.md.

`controller` carries out what `plans` decides, and `idle_surveys` asks the nodes how long Services have been
unused. These three are imported only when the cluster has a workload that may sleep. `service_use` receives
the reports of use.

The index of such workloads is `network/sleeping_workloads.py`, because the EndpointSlice controller needs it.
"""
