"""The controllers of dynamic resource allocation. See docs/how-to/devices.md.

The scheduler, and not a controller, chooses the devices.
"""
