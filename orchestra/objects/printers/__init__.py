"""Formats parts of objects as kubectl prints them: ages, labels, containers, volumes.

The strategy of each kind (`orchestra.objects.strategies`) builds its output for `get` and `describe` from
these helpers. Start with `description.py`. The helpers produce only plain text and table cells:
`orchestra.cli.printing` aligns the columns and escapes terminal control characters.
"""
