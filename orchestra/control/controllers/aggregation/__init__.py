"""The controllers of APIServices, and the client through which controllers call aggregated API servers.

`availability` checks the servers, and `plans` decides the Available condition of their APIServices. `local`
maintains the APIServices of the API groups that Orchestra serves itself. `apis` tracks the kinds that the
aggregated servers offer. The garbage collector, the namespace controller and the autoscalers read and write
objects of these kinds through `client`.
"""
