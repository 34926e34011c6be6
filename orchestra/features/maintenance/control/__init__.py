"""Drains and reboots nodes."""
