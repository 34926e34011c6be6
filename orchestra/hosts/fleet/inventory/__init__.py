"""Reads inventories: the files and arguments in which users list the hosts of a fleet."""
