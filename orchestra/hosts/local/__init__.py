"""A whole cluster on this machine, with a process for each master and agent, as `orchestra up` runs it."""
