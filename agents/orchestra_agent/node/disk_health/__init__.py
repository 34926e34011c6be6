"""Finds out whether the node's disks work, without writing to them: the Node condition DiskFailure.

readings    what the kernel reports about block devices and file systems
detectors   pure decisions from a series of readings
monitor     takes the readings, and provides the condition
"""
