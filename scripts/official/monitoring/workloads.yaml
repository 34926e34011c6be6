# Workloads that give the dashboards something to show: limits, a volume, DNS queries, and new pods.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 32Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: writer}
spec:
  selector: {matchLabels: {app: writer}}
  template:
    metadata: {labels: {app: writer}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
      containers:
      - name: main
        image: monitoring/tools:1
        command:
        - sh
        - -c
        - while :; do for how in +tcp +notcp; do dig $how +search kubernetes.default >/data/reply; done; sync /data/reply; sleep 10; done
        volumeMounts: [{name: data, mountPath: /data}]
        readinessProbe: {exec: {command: [test, -e, /data/reply]}, periodSeconds: 10, timeoutSeconds: 10}
        resources:
          requests: {cpu: 10m, memory: 16Mi}
          limits: {cpu: 500m, memory: 128Mi}
---
apiVersion: v1
kind: Service
metadata: {name: tick}
spec:
  selector: {app: tick}
  ports: [{port: 80}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: tick}
spec:
  schedule: "* * * * *"
  jobTemplate:
    spec:
      template:
        metadata: {labels: {app: tick}}
        spec:
          restartPolicy: Never
          containers: [{name: main, image: "monitoring/tools:1", command: [sleep, "5"]}]
