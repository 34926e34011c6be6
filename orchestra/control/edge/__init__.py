"""The leader's side of HTTP routing: from Ingresses and the Gateway API's objects to the nodes' proxies.

`loader` imports each subpackage when the cluster first has an object for it, and runs its `controllers`
module. The controllers put the routes that their objects ask for into the `route_table`, which merges them
into the messages of `routes_v1.proto`. `context.Edge` holds what the subpackages share, and sends the changed
messages to the nodes that `proxies` lists.
"""
