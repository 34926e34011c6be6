"""Creates and removes a pod's sandbox: the namespaces, addresses and ports that its containers share.

Start reading at `sandbox.py`.
"""
