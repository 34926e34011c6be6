"""Pure functions, without I/O, that decide the next step of a PersistentVolumeClaim or a PersistentVolume."""
