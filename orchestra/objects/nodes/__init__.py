"""Data about images and reboots on Node objects, which agents, masters and the command line share.

`reboots` has the record of a reboot that the leading master coordinates, `reboot_conditions` the agent's
reports about it, and `maintenance_windows` the times at which an automatic reboot may begin. `images` limits
the list of images in a Node's status.
"""
