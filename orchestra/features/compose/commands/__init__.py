"""The command line's support for Compose files: `orchestra compose`, and a Compose file given to -f.

`orchestra.features.compose` loads a project and converts it to Kubernetes objects, without I/O. This package
collects the facts that the conversion needs, provides the images, applies the objects, and reports on them.
Start with `commands.py` and `up.py`. docs/getting-started/from-compose.md is the user's guide.

A *service* is a Compose service here. The Kubernetes kind is written Service.
"""
