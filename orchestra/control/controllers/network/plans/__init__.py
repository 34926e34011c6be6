"""The decisions of the network controllers: endpoints, topology hints and load balancer addresses. Pure."""
