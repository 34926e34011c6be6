# A short-lived tenant, like the preview of a pull request. TENANT becomes a name that was never used before, so
# every table of a master or an agent that is keyed by a name, a label, a host or a user gets new keys.
apiVersion: v1
kind: Namespace
metadata: {name: TENANT, labels: {TENANT: TENANT}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: TENANT}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: TENANT}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: TENANT, namespace: TENANT}]
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: TENANT}
spec: {hard: {pods: "20"}}
---
apiVersion: v1
kind: Secret
metadata: {name: TENANT}
stringData: {index.html: TENANT}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: TENANT}
spec:
  replicas: 3
  selector: {matchLabels: {TENANT: web}}
  template:
    metadata: {labels: {TENANT: web, app: TENANT}}
    spec:
      serviceAccountName: TENANT
      terminationGracePeriodSeconds: 1
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {TENANT: web}}
      containers:
        - name: TENANT
          image: soak/tools:soak
          command: [httpd, -f, -v, -p, "8080", -h, /page]
          readinessProbe: {httpGet: {port: 8080}, timeoutSeconds: 5}
          resources: {limits: {memory: 64Mi}}
          volumeMounts: [{name: page, mountPath: /page}, {name: cache, mountPath: /cache, subPath: TENANT}]
      volumes: [{name: page, secret: {secretName: TENANT}}, {name: cache, emptyDir: {medium: Memory}}]
---
apiVersion: v1
kind: Service
metadata: {name: TENANT}
spec:
  type: NodePort
  selector: {TENANT: web}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: TENANT}
spec:
  podSelector: {matchLabels: {TENANT: client}}
  ingress: [{from: [{podSelector: {matchLabels: {TENANT: web}}}]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: TENANT}
spec:
  rules:
    - host: TENANT.example.org
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: TENANT, port: {number: 80}}}}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: TENANT}
spec:
  template:
    metadata: {labels: {TENANT: client}}
    spec:
      restartPolicy: Never
      # Leaks show only on the node that is never rebooted. It is the fullest, so the scheduler would avoid it.
      nodeSelector: {kubernetes.io/hostname: n1}
      containers:
        - name: client
          image: soak/tools:soak
          command: [sh, -c, "until timeout 5 wget -O /shared/page http://TENANT; do sleep 2; done; cp /shared/page /local"]
          volumeMounts: [{name: shared, mountPath: /shared}, {name: local, mountPath: /local}]
      volumes:
        - name: shared
          ephemeral:
            volumeClaimTemplate:
              spec: {storageClassName: shared, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
        - name: local
          ephemeral:
            volumeClaimTemplate:
              spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
