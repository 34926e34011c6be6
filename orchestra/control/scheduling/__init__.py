"""The scheduler: chooses a node for each pod.

`Scheduler` keeps a `ClusterView` and a `SchedulingQueue` current, lets a `Cycle` choose nodes by the
`plugins`, and binds pods. All but `scheduler` is pure: no I/O, and time is an argument.
"""
