"""Serves the API requests that involve nodes, such as logs, exec and the usage of pods."""
