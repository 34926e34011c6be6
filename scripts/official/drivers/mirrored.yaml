# Describes the class `mirrored` to the suite's external storage specs, for `./scripts/conformance --mirrored`.
# Source: test/e2e/storage/external/README.md in Kubernetes.
StorageClass:
  FromExistingClassName: mirrored
SnapshotClass:
  # Relative to the checkout, in which the suite runs.
  FromFile: scripts/official/drivers/mirrored_snapshots.yaml
DriverInfo:
  # The suite puts this into the names of objects, so it cannot be the provisioner's name.
  Name: mirrored
  MaxFileSize: 104857600
  SupportedSizeRange:
    Min: 256Mi
  Capabilities:
    persistence: true
    exec: true
    fsGroup: true
    multipods: true
    readWriteOncePod: true
    controllerExpansion: true
    onlineExpansion: true
    offlineExpansion: true
    snapshotDataSource: true
    pvcDataSource: true
