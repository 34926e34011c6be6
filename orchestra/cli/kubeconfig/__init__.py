"""Writes the kubeconfig for kubectl and other clients, and updates it when clusters are created and removed.

A kubeconfig names one server, but a cluster may have several masters. `entries.py` chooses that server. It
prefers an address that all masters share, such as a virtual IP. Without one, it takes the address of the only
master, or, if there are several, that of `forwarder.py`: a TCP proxy on the user's own computer, which
connects to a working master. A kubeconfig that names the forwarder also has `plugin.py` as its exec
credential plugin. Clients run the plugin before they connect, and it starts the forwarder if none is running.
"""
