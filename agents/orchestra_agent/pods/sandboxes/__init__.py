"""A pod's sandbox: the namespaces, addresses and ports that its containers share. Start at `sandbox.py`."""
