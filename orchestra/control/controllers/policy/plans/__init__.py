"""The decisions of the policy controllers. Pure."""
