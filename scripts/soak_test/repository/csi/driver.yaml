# The driver of tests/csi_driver.py with the real sidecars. All nodes share its storage folder.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: soak.example}
spec: {attachRequired: true}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: shared}
provisioner: soak.example
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: csi-driver, namespace: default}
spec:
  selector: {matchLabels: {app: csi-driver}}
  template:
    metadata: {labels: {app: csi-driver}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        # Without an image, the container has the node's libraries.
        - name: driver
          command: ["@PYTHON@", "@CHECKOUT@/tests/csi_driver.py", soak.example, "@CSI_STORAGE@", --node-id=$(NODE)]
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          securityContext: {privileged: true, runAsUser: 0}
          volumeMounts:
            - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
            - {name: storage, mountPath: "@CSI_STORAGE@"}
            - {name: checkout, mountPath: "@CHECKOUT@", readOnly: true}
            - {name: python, mountPath: "@PYTHON_HOME@", readOnly: true}
      volumes:
        - {name: kubelet, hostPath: {path: /var/lib/kubelet}}
        - {name: storage, hostPath: {path: "@CSI_STORAGE@", type: DirectoryOrCreate}}
        - {name: checkout, hostPath: {path: "@CHECKOUT@"}}
        - {name: python, hostPath: {path: "@PYTHON_HOME@"}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: csi-provisioner, namespace: default}
spec:
  selector: {matchLabels: {app: csi-provisioner}}
  template:
    metadata: {labels: {app: csi-provisioner}}
    spec:
      serviceAccountName: csi-provisioner
      containers:
        - name: provisioner
          image: sig-storage/csi-provisioner:soak
          args: [--csi-address=/csi/csi.sock, --leader-election]
          securityContext: {runAsUser: 0}
          volumeMounts: [{name: socket, mountPath: /csi}]
      volumes: [{name: socket, hostPath: {path: /var/lib/kubelet/plugins/soak.example, type: DirectoryOrCreate}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: csi-attacher, namespace: default}
spec:
  selector: {matchLabels: {app: csi-attacher}}
  template:
    metadata: {labels: {app: csi-attacher}}
    spec:
      serviceAccountName: csi-attacher
      containers:
        - name: attacher
          image: sig-storage/csi-attacher:soak
          args: [--csi-address=/csi/csi.sock, --leader-election]
          securityContext: {runAsUser: 0}
          volumeMounts: [{name: socket, mountPath: /csi}]
      volumes: [{name: socket, hostPath: {path: /var/lib/kubelet/plugins/soak.example, type: DirectoryOrCreate}}]
