"""Lets Kubernetes' clients in: writes their kubeconfig, and leads them to whichever master works.

A kubeconfig names one server. For several masters that is the `forwarder` on the user's own computer. Clients
run the `plugin` for their credentials before they connect, and it starts the forwarder if none runs.
"""
