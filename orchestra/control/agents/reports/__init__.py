"""Handles what agents report: the status of their node, pods and volumes, their events, and their images."""
