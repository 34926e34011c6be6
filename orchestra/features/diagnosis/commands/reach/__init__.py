"""The logic of `orchestra can-reach`: whether NetworkPolicies allow a connection. Start at `answer.py`."""
