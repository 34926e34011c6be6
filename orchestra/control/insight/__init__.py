"""What the leader tells people of the cluster: how it is, why, and how it was."""
