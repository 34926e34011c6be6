"""The steps of each write of a Kubernetes object, whether an API client or a controller requests it.

Start with `chain.py`, which runs the steps in order.
"""
