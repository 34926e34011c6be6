"""Implements `orchestra install` and `orchestra uninstall`, which work on the machine that runs them.

Both treat this machine as a fleet of one host that is reached without SSH, and use the steps of
`orchestra.hosts.fleet`. The machine therefore has the same files and services as a host of `orchestra fleet`,
which can manage it later, from this machine or from another computer.

Start at `installing.py`. `orchestra.cli.install` has the commands' dialogue.
"""
