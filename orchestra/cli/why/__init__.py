"""The parts of `orchestra why`: they read the cluster, draft the pods that do not exist yet, and print."""
