"""The REST subresources that reach a pod through its node's agent: log, exec, attach, portforward and proxy.

`assembly.py` lists the routes and their handlers. `channels.py` defines the multiplexed streams that exec,
attach and port forwarding use, which `websockets.py` and `spdy_connection.py` implement.
"""
