"""Helpers for the local machine: its files, disks, sockets and programs, and differences between systems."""
