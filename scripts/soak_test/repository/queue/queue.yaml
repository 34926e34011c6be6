# KEDA runs one worker for each item of a list in Redis. The soak test sets the list's length through the node port.
apiVersion: apps/v1
kind: Deployment
metadata: {name: redis}
spec:
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      containers: [{name: redis, image: "docker/library/redis:soak", args: [--save, "", --protected-mode, "no"]}]
---
apiVersion: v1
kind: Service
metadata: {name: redis}
spec:
  type: NodePort
  selector: {app: redis}
  ports: [{port: 6379, nodePort: 30079}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: worker}
spec:
  selector: {matchLabels: {app: worker}}
  template:
    metadata: {labels: {app: worker}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: worker, image: "soak/tools:soak", command: [sleep, 1d]}]
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata: {name: worker}
spec:
  scaleTargetRef: {name: worker}
  pollingInterval: 10
  cooldownPeriod: 10
  maxReplicaCount: 5
  triggers: [{type: redis, metadata: {address: "redis.queue:6379", listName: jobs, listLength: "1"}}]
