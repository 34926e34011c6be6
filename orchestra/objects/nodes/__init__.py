"""Data about images and reboots on Node objects, which nodes, the control plane and the command line share.

The control plane can drain and reboot a node. `reboots` stores the progress of that in an annotation of the
Node. `reboot_conditions` has the Node conditions CanReboot and RebootRequired, and `maintenance_windows` the
times at which an automatic reboot may begin. `images` limits the list of container images in a Node's status.
"""
