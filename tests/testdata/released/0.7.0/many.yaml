apiVersion: v1
kind: Namespace
metadata: {name: shop, annotations: {team: "café"}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: shop}
data: {greeting: "Grüße, 世界", "app.ini": "[a]\nb = 1\n"}
binaryData: {blob: AAEC/v8=}
---
apiVersion: v1
kind: Secret
metadata: {name: door, namespace: shop}
type: Opaque
immutable: true
stringData: {password: "s3cret with spaces"}
---
apiVersion: v1
kind: Service
metadata: {name: front, namespace: shop}
spec:
  type: NodePort
  selector: {app: front}
  ports: [{name: http, port: 80, targetPort: http, nodePort: 31080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: front, namespace: shop, annotations: {kubernetes.io/change-cause: first}}
spec:
  replicas: 2
  selector: {matchLabels: {app: front}}
  template:
    metadata: {labels: {app: front}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes:
      - {name: conf, configMap: {name: settings}}
      - {name: scratch, emptyDir: {}}
      containers:
      - name: web
        command: [python3, -m, http.server, "$(PORT)", --bind, "$(HOST)"]
        ports: [{name: http, containerPort: 8080}]
        env:
        - {name: VERSION, value: "1"}
        - {name: DOOR, valueFrom: {secretKeyRef: {name: door, key: password}}}
        readinessProbe: {tcpSocket: {port: http}, periodSeconds: 1}
        volumeMounts: [{name: conf, mountPath: /etc/shop}, {name: scratch, mountPath: /scratch}]
        resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 128Mi}}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: ticker, namespace: shop}
spec:
  replicas: 1
  selector: {app: ticker}
  template:
    metadata: {labels: {app: ticker}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: t, command: [sleep, infinity]}]
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: high}
value: 1000
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: plain}
handler: plain
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: lock, namespace: shop}
spec: {holderIdentity: somebody, leaseDurationSeconds: 15}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: disk, namespace: shop}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: once, namespace: shop, annotations: {"orchestra.dev/at-most-one": "true"}}
spec:
  restartPolicy: Never
  containers: [{name: c, command: [sh, -c, "echo done; exit 3"]}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  replicas: 1
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: db
        image: box:1
        command: [sh, run]
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: yearly, namespace: shop}
spec:
  schedule: "7 3 29 2 *"
  timeZone: Europe/Berlin
  suspend: true
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, command: ["true"]}]}}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: twice, namespace: shop}
spec: {completions: 2, template: {spec: {restartPolicy: Never, containers: [{name: c, command: ["true"]}]}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: each, namespace: shop}
spec:
  selector: {matchLabels: {app: each}}
  template:
    metadata: {labels: {app: each}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: c, command: [sleep, infinity]}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: db, namespace: shop}
spec: {minAvailable: 50%, selector: {matchLabels: {app: db}}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: pods, namespace: shop}
spec: {hard: {pods: "50"}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: dev, namespace: shop}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: dev}]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets, shortNames: [wg]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns: [{name: Size, type: integer, jsonPath: .spec.size}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            x-kubernetes-validations: [{rule: "self.size >= oldSelf.size", message: a widget cannot shrink}]
            properties:
              size: {type: integer}
              color: {type: string, default: grün}
              parts: {type: array, x-kubernetes-list-type: set, items: {type: string}}
          status: {type: object, properties: {phase: {type: string}}}
---
apiVersion: example.com/v1
kind: Widget
metadata: {name: first, namespace: shop}
spec: {size: 3, parts: [bolt, nut]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: own, namespace: shop}
spec:
  tls: [{hosts: [shop.example.org], secretName: own-tls}]
  rules:
  - host: shop.example.org
    http:
      paths: [{path: /, pathType: Prefix, backend: {service: {name: front, port: {name: http}}}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: issued, namespace: shop, annotations: {orchestra.dev/certificate: cluster}}
spec:
  tls: [{hosts: [shop.home.arpa], secretName: issued-tls}]
  rules:
  - host: shop.home.arpa
    http:
      paths: [{path: /, pathType: Prefix, backend: {service: {name: front, port: {name: http}}}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: front, namespace: shop}
spec:
  gatewayClassName: orchestra
  listeners: [{name: http, port: 80, protocol: HTTP, hostname: gateway.example.org}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: front, namespace: shop}
spec:
  parentRefs: [{name: front}]
  rules: [{backendRefs: [{name: front, port: 80}]}]
