"""The parts of the agent that act on all pods of the node. The modules do not depend on each other."""
