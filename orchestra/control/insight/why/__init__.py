"""The chain of causes from an object that is not as wanted down to a container, a node or a claim."""
