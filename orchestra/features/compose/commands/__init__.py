"""The command line's support for Compose files: `orchestra compose`, and a Compose file given to -f.

This package collects the facts that the conversion needs, provides the images, applies the objects, and
reports on them. Start with `commands.py` and `up.py`.

A *service* is a Compose service here. The Kubernetes kind is written Service.
"""
