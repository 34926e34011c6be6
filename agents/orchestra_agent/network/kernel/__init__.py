"""Low-level helpers for the node agent's networking: network namespaces and sockets.

`netns.py` creates and enters namespaces, `sockets.py` opens each socket in the network namespace from which
its address can be reached, and `netstat.py` lists the machine's listening sockets. Netlink is in
`orchestra.linux`, because the control plane uses it too.
"""
