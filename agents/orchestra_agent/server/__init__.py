"""Serves requests about this node and its running pods, as the kubelet's server does.

This package is part of the agent, the daemon on each node. The requests arrive on the gRPC stream that the
agent keeps open to the control plane. `streams` has logs, exec, attach and port forwarding, `monitoring` has
resource usage and metrics, and `autoscaling` measures the pods that HorizontalPodAutoscalers target.
"""
