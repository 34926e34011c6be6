"""Pure functions, without I/O, that decide the next step of a PersistentVolumeClaim or a PersistentVolume.

The package `copies` does so for the copies of a volume's data that Orchestra keeps on other nodes.
"""
