"""Adds nodes for pending pods and removes unneeded ones. See docs/nodes-by-demand.md.

`plan` decides without I/O, using `scale_up`, `scale_down` and the scheduler's own filters. `controller`
carries out the plan, and calls the user's `provider` program to create and delete machines. `state` is what
it keeps in the store for the next leader.

A master runs the autoscaler only if it has the flag --node-provider.
"""
