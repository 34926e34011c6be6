"""Writes the kubeconfig for kubectl and other clients, and updates it when clusters are created and removed.

A kubeconfig names one server, but a cluster may have several masters (control plane servers). `entries.py`
chooses the server: an address that leads to any working master, such as a virtual IP, if the cluster has one,
or else its only master. Several masters without such an address need `forwarder.py`, a TCP proxy on the
user's own computer. Clients run the credential plugin `plugin.py` before they connect, and it starts the
forwarder if none is running.
"""
