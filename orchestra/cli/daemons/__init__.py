"""The two long-running commands, `orchestra master` and `orchestra agent`.

The first runs a control plane server, and the second the node agent, Orchestra's kubelet. This package
converts their flags, environment variables and configuration file to settings, and starts the process. Start
reading at `master.py` or `agent.py`. Each `*_flags.py` has one group of the master's flags.
"""
