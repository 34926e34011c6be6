"""What NetworkPolicies mean: the verdict on a connection, and what each node needs to enforce them."""
