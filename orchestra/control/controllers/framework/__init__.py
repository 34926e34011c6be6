"""The building blocks of all controllers.

`contract` defines the `Reconciler` interface and the `ControllerContext` that a controller is created with.
`runner` takes keys from a controller's work queue and retries failures. `writes` lets a controller wait until
the caches show its own writes, like Kubernetes' controller expectations.

The context also carries state that is only in the leader's memory:

- `liveness`: which agents are connected to the leader.
- `pod_loads`: the CPU and memory usage of pods, which the agents report, for autoscalers.
- `selector_index`: which label selectors match which pods.
- `pod_bursts`: detects periods in which very many pods change, such as a large rollout. Controllers then
  write the status of workloads less often.
"""
