"""Scales idle workloads to zero replicas, and back up when a connection arrives.

See docs/how-to/scale-to-zero.md.

A workload opts in with the annotation `orchestra.dev/sleep-after`.

Start with `plans`, which decides the next step of each workload. `controller` carries out these steps, and
`idle_surveys` asks the nodes how long Services have been idle. Through `service_use`, the nodes and the API
server tell the controller that a client is connecting to a Service.
"""
