"""Reads Traefik's annotations of Ingresses and Services, and the custom resources that they name.

See docs/how-to/ingress-traefik.md. `../parsing.py` imports only `names` until an Ingress needs more, and then
calls `router.read`, the place to start reading.
"""
