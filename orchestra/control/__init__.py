"""The part of the control plane that makes the cluster match its objects.

It runs on one master (control plane server) at a time, the elected leader.

`controllers` create, update and delete objects, `scheduling` chooses a node for each pod, and `agents` sends
updates to the nodes and stores their reports. These three run for as long as the master is the leader.

The other packages build on them. `edge` serves Ingresses and the Gateway API, `node_autoscaler` adds and
removes nodes, `why` explains why a pod is not scheduled, and `insight` serves the web dashboard's queries.
"""
