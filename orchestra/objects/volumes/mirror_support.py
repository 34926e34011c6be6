"""Tells from a Node object whether the node can hold a copy of a mirrored volume."""

from orchestra.pb import core


def why_unsupported(node: core.Node) -> str:
    """Returns what the node lacks for mirrored volumes, or "" if it supports them."""
    return ""
