"""The rules of the cluster's addresses: its ranges, the shares of Services and nodes, a proxy's targets."""
