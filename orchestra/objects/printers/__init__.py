"""Formats parts of objects as kubectl prints them: ages, labels, containers, volumes.

Each kind's class in `orchestra.objects.strategies` uses these helpers to build the kind's output for `get`
and `describe`. Start with `description.py`. The helpers produce only plain text and table cells:
`orchestra.cli.printing` aligns the columns and escapes terminal control characters.
"""
