"""Assembles what runs only on the leader, the one master (control plane server) that has been elected.

That is the control plane (the scheduler, the controllers and the connections to the nodes), the maintenance
of nodes (reboots, rebalancing of pods, autoscaling), and the computation of the dashboard's data.

`assembly` is the entry point. It imports most of `orchestra.control`, which is slow, so the master loads it
in a thread once the API is listening. `node_autoscaler` is loaded only with the flag --node-provider.
"""
