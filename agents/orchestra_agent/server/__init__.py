"""Serves requests about this node and its running pods, as the kubelet's server does.

The requests arrive in the agent's session with a master. `streams` has logs, exec, attach and port
forwarding, `monitoring` has usage and metrics, and `autoscaling` reports the load of autoscaled pods.
"""
