"""Serves `orchestra logs`, `exec`, `attach` and `port-forward`: the agent dials a master for each request."""
