# Kinds whose status the client checks when it reads them, before and after a controller has written it.
{apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {selector: {matchLabels: {a: d}}, template: {
  metadata: {labels: {a: d}}, spec: {terminationGracePeriodSeconds: 0, containers: [{name: c, image: none, command: [sleep, 1h]}]}}}}
---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: s}, spec: {selector: {matchLabels: {a: s}}, template: {
  metadata: {labels: {a: s}}, spec: {nodeSelector: {a: none}, containers: [{name: c, image: none}]}}}}
---
{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: ds}, spec: {selector: {matchLabels: {a: ds}}, template: {
  metadata: {labels: {a: ds}}, spec: {nodeSelector: {a: none}, containers: [{name: c, image: none}]}}}}
---
{apiVersion: v1, kind: ReplicationController, metadata: {name: rc}, spec: {replicas: 0, template: {
  metadata: {labels: {a: rc}}, spec: {containers: [{name: c, image: none}]}}}}
---
{apiVersion: batch/v1, kind: Job, metadata: {name: j}, spec: {template: {
  spec: {restartPolicy: Never, containers: [{name: c, image: none, command: ["true"]}]}}}}
---
{apiVersion: batch/v1, kind: CronJob, metadata: {name: cj}, spec: {schedule: "@yearly", jobTemplate: {spec: {template: {
  spec: {restartPolicy: Never, containers: [{name: c, image: none}]}}}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: empty}, spec: {selector: {a: none}, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: pvc}, spec: {accessModes: [ReadWriteOnce],
  resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: ResourceQuota, metadata: {name: q}, spec: {hard: {secrets: "9"}}}
---
{apiVersion: v1, kind: LimitRange, metadata: {name: l}, spec: {limits: [{type: PersistentVolumeClaim, max: {storage: 1Gi}}]}}
---
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: pdb}, spec: {minAvailable: 1, selector: {matchLabels: {a: none}}}}
---
{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: hpa}, spec: {maxReplicas: 2,
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: none}}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: np}, spec: {podSelector: {matchLabels: {a: none}}}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: i}, spec: {defaultBackend: {service: {name: empty, port: {number: 80}}}}}
