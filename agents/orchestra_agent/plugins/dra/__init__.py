"""The node's part of dynamic resource allocation (DRA): drivers prepare the devices of ResourceClaims."""
