"""Formats parts of objects as kubectl prints them: ages, labels, containers, volumes.

Each kind has a "strategy" in `orchestra.objects.strategies`: a class with its rules for writes and its output
for `get` and `describe`. It builds that output from these helpers. Start with `description.py`. The helpers
produce only plain text and table cells: `orchestra.cli.printing` aligns the columns and escapes terminal
control characters.
"""
