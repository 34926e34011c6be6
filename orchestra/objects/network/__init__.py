"""Networking constants and pure functions that masters, agents and the command line share."""
