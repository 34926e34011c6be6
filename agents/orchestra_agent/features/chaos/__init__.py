"""Injects faults into this machine's agent or master, the *daemon*. `faults_v1_holders.proto` has the steps.

A detached process, the *holder*, applies each fault and undoes it. If the holder dies, the kernel wakes the
daemon, which starts another holder to undo the fault. Timers in the kernel cover a holder that hangs.
See docs/how-to/chaos.md.
"""
