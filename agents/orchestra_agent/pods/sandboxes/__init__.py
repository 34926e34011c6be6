"""Creates and removes a pod's sandbox: the namespaces, addresses and ports that its containers share.

The task that runs the pod (`pods/worker.py`) uses this package. Start reading at `sandbox.py`.
`network_attachment.py` gives the pod its IP addresses, and `ports.py` reserves ports of the node for it.
"""
