"""What all controllers are built from.

`contract` defines the `Reconciler` interface and the `ControllerContext` that a controller is created with.
`runner` takes keys from a controller's work queue and retries failures. `writes` lets a controller wait until
the caches show its own writes, like Kubernetes' controller expectations.

The context also carries state that is only in the leader's memory: `liveness` and `pod_loads`, which the
agents' hub fills, and `selector_index` and `pod_bursts`, which follow the pod informer.
"""
