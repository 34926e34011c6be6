"""Compose support: reads Compose files, and converts a project into Kubernetes objects.

`loading` reads a project's files into the canonical model (package `model`), and `conversion` makes objects
of that model. The package runs on Linux, macOS and Windows.
"""
