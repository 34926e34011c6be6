"""The image registry in the masters, and `orchestra push`, which builds images for it.

It hooks into `master/run.py`, `master/web.py`, the tables of services and commands, and `up --watch`. See
docs/how-to/registry.md and docs/how-to/pushing.md.
"""
