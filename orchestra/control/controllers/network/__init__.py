"""The controllers of Services and of the other networking objects.

Ingresses and the Gateway API are handled by `orchestra.features.ingress.control`.
"""
