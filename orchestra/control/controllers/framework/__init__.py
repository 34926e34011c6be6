"""The building blocks of all controllers.

`contract` defines the `Reconciler` interface and the `ControllerContext` that a controller is created with.
`runner` takes keys from a controller's work queue and retries failures. `writes` lets a controller wait until
the caches show its own writes, like Kubernetes' controller expectations.

The context also carries state that is only in the memory of the leader (the control plane server that runs
the controllers). Each node's agent, the counterpart of the kubelet, keeps a gRPC stream open to the leader.
The server of those streams fills `liveness` (which agents are connected) and `pod_loads` (CPU and memory
usage for autoscalers). The pod informer feeds `selector_index` (which selectors match which pods) and
`pod_bursts` (detects mass changes of pods, as in a large rollout, so that controllers write status less
often).
"""
