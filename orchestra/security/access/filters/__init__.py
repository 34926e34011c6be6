"""The checks that each request passes before its handler runs, like kube-apiserver's filter chain.

Start at `guard.py`, which takes one request through them.
"""
