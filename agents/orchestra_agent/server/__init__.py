"""Serves requests about this node and its running pods, as the kubelet's server does.

The requests arrive on the agent's session.
"""
