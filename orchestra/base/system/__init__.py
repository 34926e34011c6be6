"""Helpers for the local machine's files, disks, sockets and programs, and for portability across OSes."""
