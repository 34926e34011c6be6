"""Fault scenarios for real masters and agents, and the checks of what clients saw meanwhile.

They use `orchestra.testing` and the programs' command lines and APIs, as users' own chaos tests do.
"""
