"""Puts masters and agents on machines and keeps their processes running.

`local` runs a whole cluster on this machine, `fleet` launches one over SSH, `services` hands a process to the
machine's init system, and `doctor` finds what keeps a machine from taking part.
"""
