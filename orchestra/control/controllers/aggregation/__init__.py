"""The controllers of APIServices, and the leader's client for aggregated API servers.

`availability` checks the servers, and `plans` decides their condition Available. `local` keeps the
APIServices of the masters' own groups. `apis` tracks the kinds that the servers offer. The garbage collector,
the namespace controller and autoscalers reach their objects through `client`.
"""
