"""Renders the proxy's frontend sections, one for each front. Start at `sections.py`."""
