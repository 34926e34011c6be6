"""Low-level helpers for the node agent's networking: network namespaces and sockets.

`netns.py` creates and enters namespaces, and `netstat.py` lists the machine's listening sockets. `sockets.py`
opens sockets. If the agent runs without root, pods can be reached only from a separate network namespace, so
a socket for a pod's address is opened in that namespace.
"""
