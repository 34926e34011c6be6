"""Wrappers for Linux system calls, /proc and /dev, which the spawner and the rest of the agent share."""
