"""Installs masters and agents on machines, and keeps their processes running.

- `local` runs a whole cluster on this machine, for `orchestra up` and for tests. Start at `cluster.py`.
- `fleet` installs and upgrades a cluster on other machines over SSH. Start at `launch.py`.
- `services` runs a master or an agent under the machine's init system. Start at `service.py`.
- `doctor` checks whether a machine is fit to be a master or a node.
- `debian` downloads programs from Debian's package archive.
- `static_pods.py` parses the manifests of static pods. The agent runs it as a subprocess, to keep the YAML
  parser out of its own memory.
"""
