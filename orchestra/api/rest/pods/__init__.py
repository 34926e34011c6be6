"""The REST subresources that reach a running pod: log, exec, attach, portforward and proxy.

Their requests go through the agent of the pod's node, which is the counterpart of the kubelet.

`assembly.py` lists the routes and their handlers. `channels.py` defines the multiplexed streams that exec,
attach and port forwarding use, which `websockets.py` and `spdy_connection.py` implement.
"""
