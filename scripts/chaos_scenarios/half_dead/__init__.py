"""Parts of a node that stop working while its agent stays connected."""
