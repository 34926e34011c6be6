"""Handles what agents report: the status of their node, pods and volumes, their events, and their images.

`node_status`, `pods`, `volumes` and `events` write reports to the API. `pod_status` and `volume_recovery` are
pure functions that decide how a report changes the stored object. `node_clock` corrects the times in reports,
and `image_peers` tracks in memory which nodes can serve which images to other nodes.
"""
