"""The leader's side of HTTP routing, for Ingresses and the Gateway API. It configures the nodes' proxies.

There is a subpackage for each of `ingresses`, `gateways` and `certificates`. Their controllers put the routes
that their objects define into the `route_table`, which merges them into the protobuf messages of
`routes_v1.proto`. `context.Edge` holds the state that the subpackages share, and sends the changed messages
to the nodes that `proxies` has selected to run the proxy.

Start reading at `routes_v1.proto`, and then at `route_table`.
"""
