"""The checks of each request before its handler, like kube-apiserver's filter chain. Start at `guard.py`."""
