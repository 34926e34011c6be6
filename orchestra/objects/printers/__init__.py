"""Formats parts of objects as kubectl prints them: ages, labels, containers, volumes.

The code that builds each kind's output for `get` and `describe` uses these helpers. Start with
`description.py`. The helpers produce only plain text and table cells: `orchestra.cli.printing` aligns the
columns and escapes terminal control characters.
"""
