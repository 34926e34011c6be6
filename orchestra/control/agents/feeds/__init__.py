"""Decides which objects each agent is sent, and when.

A *feed* watches informers or other state of the leader, and puts updates into the outboxes of the agents that
need them.

Start with `dispatcher`, the main feed: it sends pods, Services and EndpointSlices. Before it sends a pod, it
calls the feeds for the objects that the pod needs: `config` (ConfigMaps and Secrets), `policies`
(NetworkPolicies) and `volumes`. `drains` and `drain_notifier` implement connection draining: they let a
terminating pod stop once no node routes new connections to it.

`csi` sends CSIDrivers and VolumeAttachments, and acknowledges the agents' lists of volumes in use.

`receipts` gives each agent a hash of its pods' resource versions, which the agent presents when it
reconnects. If the pods still have these versions, the leader does not send them again.
"""
