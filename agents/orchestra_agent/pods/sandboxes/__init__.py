"""Opens and closes a pod's sandbox: the namespaces, addresses and ports that its containers share."""
