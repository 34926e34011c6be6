"""Formats parts of objects as kubectl prints them: ages, labels, containers, volumes.

Start with `description.py`. The helpers produce only plain text and table cells: `orchestra.cli.printing`
aligns the columns and escapes terminal control characters.
"""
