"""The way of custom objects through the store. An ObjectStore loads this when it meets the first one."""
