"""The code that the CLI's commands share for working with API objects. Start at `finding.py`."""
