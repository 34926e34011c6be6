"""What the leading master does to make the cluster match its objects.

`controllers` create and delete objects, `scheduling` chooses a node for each pod, and `agents` sends orders
to the nodes and stores their reports. All three stop when the master loses the lead.
"""
