"""Wrappers for Linux system calls, /proc and /dev. The agent imports them too."""
