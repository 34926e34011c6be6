"""Installs masters and agents on machines, and keeps their processes running.

`local` runs a whole cluster on this machine, `fleet` installs one on other machines over SSH, and `services`
runs a master or an agent under the machine's init system.
"""
