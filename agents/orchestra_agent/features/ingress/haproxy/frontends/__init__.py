"""Renders the frontend sections of the proxy's configuration, one frontend for each front.

Start reading at `sections.py`.
"""
