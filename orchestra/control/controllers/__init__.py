"""The controllers of the leading master, as in kube-controller-manager.

Each one implements `contract.Reconciler` in a module of its own, decides in a pure function in `plans`, and
is registered in `group`. `runner` takes keys from its queue and retries failures. `writes` lets it
wait until the caches show its own writes. `workloads` has the parts of controllers that own pods.

Controllers know the store, its caches and the connections of agents (`liveness`), and no gRPC.
"""
