"""Pure decisions about pods: state machine, status, checkpoints, environment variables, limits.

Must not do I/O or read a clock: time comes in with events, and everything to do goes out as instructions.
"""
