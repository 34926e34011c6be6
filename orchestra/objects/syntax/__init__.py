"""Reads and writes YAML and JSON text, with error messages that name the line and the fix.

Start with `documents.py`. Each document becomes a tree of values with line numbers. Compose files and
configuration files are dialects for the same YAML reader, and become the same trees.

The package knows nothing about API objects: `objects.manifests` converts the trees to those.
"""
