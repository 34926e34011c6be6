"""The node autoscaler: adds nodes for pending pods, and removes unneeded nodes.

See docs/how-to/nodes-by-demand.md.

It does the job of Kubernetes' cluster-autoscaler, but instead of a cloud's API it calls the *provider*, a
program of the cluster's administrator that starts and stops machines. In this package, a node group (one kind
of node that the provider offers) is called a *shape*.

Start with `controller.py`. In each round it asks `plan.py` which nodes to add and to remove, and calls the
provider through `provider.py`. `plan.py` does no I/O, and uses `scale_up.py`, `scale_down.py` and the
scheduler's own filters. `state.py` defines what the controller keeps in the store, so that the next leader
can continue its work. The autoscaler runs only with the flag --node-provider.
"""
