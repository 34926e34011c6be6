"""Simulated agents (node daemons, like the kubelet) for benchmarks of the control plane.

They talk to the control plane as real agents do, but run no containers. Start reading at `agents.py`. A real
agent never imports this package.
"""
