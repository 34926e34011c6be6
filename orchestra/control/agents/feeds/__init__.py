"""Decides which objects each agent is sent, and when.

A *feed* watches informers or other state of the leader, and puts updates into the outboxes of the agents that
need them.

Start with `dispatcher`, the main feed: it sends pods, Services and EndpointSlices. Before it sends a pod, it
calls the feeds for the objects that the pod needs, such as ConfigMaps, NetworkPolicies and volumes.
"""
