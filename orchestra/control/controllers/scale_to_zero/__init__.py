"""Scales idle workloads to zero replicas, and back up when a connection arrives (docs/scale-to-zero.md).

Start with `plans`, which decides the next step of each workload. `controller` carries out these steps, and
`idle_surveys` asks the nodes how long Services have been idle. These three modules are imported only when the
cluster has a workload that opts in. `service_use` receives the reports that a Service is being used.

The index of such workloads is in `network/sleeping_workloads.py`, because the EndpointSlice controller needs
it too.
"""
