"""Assembles what runs only on the leader, the one master (control plane server) that has been elected.

The leader runs the scheduler and the controllers, and serves the node agents. It also reboots nodes,
rebalances pods, autoscales nodes, and computes the data for Orchestra's web dashboard.

`assembly` is the entry point. It imports most of `orchestra.control`, which is slow, so the master loads it
in a thread once the API is listening. `node_autoscaler` is loaded only with the flag --node-provider.
"""
