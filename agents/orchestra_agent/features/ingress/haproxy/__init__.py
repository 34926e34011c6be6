"""Configures the HAProxy on this node that serves the cluster's Ingresses and Gateways.

Start reading at `proxy.py`, which drives these steps:

1. `desired.py` describes what to serve.
2. `plan.py` compiles that into frontends, backends, map entries and certificate lists. It calls `hosts.py`
   for the routing rules of each host name.
3. `checks.py` has HAProxy validate what users have supplied, such as regular expressions and certificates.
4. `state.py` computes the commands that update a running HAProxy, or finds that a reload is needed.
5. `sockets.py` sends the commands, and `folder.py` writes the files that `files.py` renders.
"""
