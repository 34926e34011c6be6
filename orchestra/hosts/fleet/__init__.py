"""Installs, upgrades and removes Orchestra on hosts, over SSH."""
