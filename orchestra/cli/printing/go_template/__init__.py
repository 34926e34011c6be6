"""Implements `-o go-template`: Go's text/template with kubectl's functions. Start at `template.py`."""
