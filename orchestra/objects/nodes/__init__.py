"""Data about images and reboots on Node objects, which nodes, the control plane and the command line share.

`reboots` has the record of a node's reboot, which the control plane coordinates. `reboot_conditions` has the
conditions in which the node reports about it, and `maintenance_windows` the times at which an automatic
reboot may begin. `images` limits the list of container images in a Node's status.
"""
