"""What the leading master does to make the cluster match its objects.

`controllers` create, update and delete objects, `scheduling` chooses a node for each pod, and `agents` sends
updates to the nodes and stores their reports. These three always run, and stop when the master loses the
leadership.

The other packages build on them. `edge` serves Ingresses and the Gateway API, `node_autoscaler` adds and
removes nodes, `why` explains why a pod is not scheduled, and `insight` answers the dashboard.
"""
