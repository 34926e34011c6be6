"""Handles what agents report: the status of their node, pods and volumes, their events, and their images.

An agent is Orchestra's kubelet. `node_status`, `pods`, `volumes` and `events` write its reports to the API.
`pod_status` computes a pod's new status from a report. `volume_recovery` repairs PersistentVolumes from the
nodes' reports after the cluster was restored from an older backup. `node_clock` converts the times in reports
from the node's clock to the control plane's. In Orchestra, nodes can pull container images from each other,
and `image_peers` tracks in memory which node has which image.
"""
