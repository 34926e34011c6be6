# A web server on a CSI volume. Its page is the name of its first pod, so the page changes if the volume is lost.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec:
  storageClassName: shared
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: notes}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec:
      terminationGracePeriodSeconds: 1
      # It runs on the nodes that are rebooted.
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [n1]}]}]
      containers:
        - name: web
          image: soak/tools:soak
          command: [sh, -c, "test -s /data/index.html || hostname >/data/index.html; exec httpd -f -p 8080 -h /data"]
          env: [{name: EMPTY, value: ""}]
          ports: [{name: http, containerPort: 8080}]
          readinessProbe: {exec: {command: [test, -s, /data/index.html]}, timeoutSeconds: 5}
          volumeMounts: [{name: data, mountPath: /data, readOnly: false}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: notes}}]
---
apiVersion: v1
kind: Service
metadata: {name: notes}
spec:
  selector: {app: notes}
  ports: [{port: 80, targetPort: http}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: notes}
spec:
  rules:
    - host: notes.example.org
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: notes, port: {number: 80}}}}]}
