"""The pure decisions of drains and reboots."""
