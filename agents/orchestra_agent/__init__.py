"""The node agent, Orchestra's counterpart of the kubelet and kube-proxy.

Restarts, probes and stopping of pods work without a master. Start reading at `agent.py`.

This package must not import a master's code, because the agent has to stay small enough for a Raspberry Pi.
"""
