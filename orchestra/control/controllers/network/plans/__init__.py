"""Pure functions, without I/O, for the network controllers: endpoints, hints and load balancer addresses."""
