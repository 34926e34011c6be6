"""The controllers and the scheduler: the part of the control plane that acts on the stored API objects.

It runs only on the leader.

- `controllers` create, update and delete objects, like kube-controller-manager.
- `scheduling` chooses a node for each pod.
- `agents` sends objects, such as pods, to the agents, and stores their reports.
- `edge` turns Ingresses and Gateway API objects into routing rules for the nodes' proxies.
- `node_autoscaler` adds and removes nodes.
- `why` explains why a pod is not scheduled.
- `insight` answers the dashboard's queries.
"""
