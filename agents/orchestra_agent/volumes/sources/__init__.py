"""The volumes that need no PersistentVolume, such as emptyDir, hostPath, configMap and secret."""
