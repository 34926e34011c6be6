"""The controllers of APIServices, and the client through which controllers call aggregated API servers.

`availability.py` probes the servers, and `plans.py` computes the Available condition of their APIServices.
`local.py` maintains the APIServices of the API groups that Orchestra serves itself. `apis.py` tracks the
kinds that the aggregated servers offer. The garbage collector, the namespace controller and the autoscalers
read and write objects of these kinds through `client.py`.
"""
