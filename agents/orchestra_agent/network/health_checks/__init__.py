"""Answers the health checks of load balancers, as kube-proxy does."""
