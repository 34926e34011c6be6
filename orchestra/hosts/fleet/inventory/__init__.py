"""The hosts of a fleet, as people write them down."""
