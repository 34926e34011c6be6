# Describes the class `mirrored` to the suite's external storage specs, for `./scripts/conformance --mirrored`.
# Source: test/e2e/storage/external/README.md in Kubernetes.
StorageClass:
  FromExistingClassName: mirrored
SnapshotClass:
  FromName: true
DriverInfo:
  Name: orchestra.dev/local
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
