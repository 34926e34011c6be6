"""The node autoscaler: adds nodes for pending pods, and removes unneeded nodes. See docs/nodes-by-demand.md.

It does the job of Kubernetes' cluster-autoscaler, but instead of a cloud's API it calls the *provider*, a
program of the cluster's administrator that starts and stops machines. A *shape* is a kind of node that the
provider offers, like a node group.

Start with `controller`, which carries out the plans and runs the `provider`. `plan` decides without I/O,
using `scale_up`, `scale_down` and the scheduler's own filters. `state` is what the controller keeps in the
store, so that another master (control plane server) can continue its work. A master runs the autoscaler only
while it is the elected leader, and only if it has the flag --node-provider.
"""
