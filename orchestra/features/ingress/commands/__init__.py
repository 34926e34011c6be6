"""The parts of the commands `top` and `logs` that are about Ingresses, HTTPRoutes and GRPCRoutes."""
