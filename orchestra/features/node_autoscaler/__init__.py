"""Adds nodes for pending pods, and removes unneeded nodes. See docs/how-to/nodes-by-demand.md.

It does the job of Kubernetes' cluster-autoscaler, but instead of a cloud's API it calls the *provider*, a
program of the cluster's administrator that starts and stops machines. A node group is called a *shape*.

`master/tree/services.py` starts it if the master has --node-provider. Start with `controller.py`, which asks
the pure `plan.py` in each round which nodes to add and to remove.
"""
