"""Handles what agents report: the status of their node, pods and volumes, their events, and their images.

An agent is Orchestra's kubelet. `node_status`, `pods`, `volumes` and `events` write its reports to the API.
`pod_status` and `volume_recovery` are pure functions that decide how a report changes the stored object.
`node_clock` converts the times in reports from the node's clock to the control plane's, and `image_peers`
tracks in memory which nodes can serve which images to other nodes.
"""
