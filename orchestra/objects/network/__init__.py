"""The rules of the cluster's addresses: its ranges, and how Services and nodes get their share."""
