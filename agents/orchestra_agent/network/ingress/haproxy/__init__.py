"""Configures HAProxy by the model of routes. `wanted.py` says what to serve, and `proxy.py` applies it."""
