"""Device plugins: programs that offer a node's devices as an extended resource, such as nvidia.com/gpu."""
