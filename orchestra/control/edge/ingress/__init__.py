"""Serves the Ingresses of Orchestra's classes on the nodes' ports 80 and 443."""
