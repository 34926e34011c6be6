"""Implements `orchestra install` and `orchestra uninstall`, which work on the machine that runs them.

Both treat this machine as a fleet of one host that is reached without SSH, and use the steps of
`orchestra.hosts.fleet`. The machine therefore has the same files and services as a host of `orchestra fleet`,
which can manage it later, from this machine or from another computer.

Start at `installing.py`. `plan.py` decides the machine's roles and settings, `joining.py` joins it to an
existing cluster, and `leaving.py` takes it out of one. `orchestra.cli.install` has the commands' dialogue,
and writes the users' contexts.
"""
