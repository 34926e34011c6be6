"""Decides which objects each agent (the node daemon, like the kubelet) is sent, and when.

This runs on the leader, the control plane server that runs the controllers. A *feed* watches informers or
other state of the leader, and puts updates into the send queues of the agents that need them.

Start with `dispatcher`, the main feed: it sends pods, Services and EndpointSlices. It also drives the feeds
for the objects that must reach a node before its pod: `config` (ConfigMaps and Secrets), `policies`
(NetworkPolicies) and `volumes`. `drains` and `drain_notifier` let a terminating pod stop once no node routes
new connections to it. `receipts` gives each agent a digest of its pods' resource versions. If that digest
still matches when the agent reconnects, the leader does not send it the pods again.
"""
