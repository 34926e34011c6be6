"""The REST subresources that reach a running pod: log, exec, attach, portforward and proxy.

Their requests go through the node agent (Orchestra's kubelet) on the pod's node.

`assembly.py` lists the routes and their handlers. `channels.py` defines the multiplexed streams that exec,
attach and port forwarding use, which `websockets.py` and `spdy_connection.py` implement.
"""
