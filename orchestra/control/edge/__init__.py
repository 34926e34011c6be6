"""The "edge": the control plane's side of HTTP routing, for Ingresses and the Gateway API.

It runs on the control plane server that is elected to run the controllers, and configures the reverse proxies
that Orchestra runs on the nodes.

There is a subpackage for each of `ingress`, `gateways` and `certificates`. `loader` imports a subpackage and
runs its `controllers` module only once it is needed: `ingress`, for example, when the first Ingress exists.
The controllers put the routes that their objects define into the `route_table`, which merges them into the
protobuf messages of `routes_v1.proto`. `context.Edge` holds the state that the subpackages share, and sends
the changed messages to the nodes that `proxies` has selected to run the proxy.

Start reading at `routes_v1.proto`, and then at `route_table`.
"""
