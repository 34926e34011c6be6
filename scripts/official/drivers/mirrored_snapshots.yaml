# The template of the VolumeSnapshotClasses of `./scripts/conformance --mirrored`. `mirrored.yaml` names it.
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: mirrored
driver: orchestra.dev/local
deletionPolicy: Delete
