# A web server whose page is the chart's version. Each upgrade runs a hook, and replaces the ConfigMap and the pods.
apiVersion: v1
kind: ConfigMap
metadata: {name: "page-{{ .Chart.Version }}"}
data: {index.html: "{{ .Chart.Version }}"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  replicas: 3
  revisionHistoryLimit: 3
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop, version: "{{ .Chart.Version }}"}}
    spec:
      containers:
        - name: web
          image: soak/tools:soak
          command: [sh, -c, 'trap "sleep 2; exit 0" TERM; httpd -f -p 8080 -h /page & wait']
          ports: [{name: http, containerPort: 8080}]
          readinessProbe: {httpGet: {port: http}, timeoutSeconds: 5}
          # The API stores these quantities in another spelling, which must not look like drift.
          resources: {requests: {cpu: 0.01, memory: 0.5Mi}, limits: {memory: 1024Mi}}
          volumeMounts: [{name: page, mountPath: /page}]
      volumes: [{name: page, configMap: {name: "page-{{ .Chart.Version }}"}}]
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec:
  selector: {app: shop}
  ports: [{port: 80, targetPort: http}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: shop}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: shop}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
  annotations: {cert-manager.io/cluster-issuer: authority, cert-manager.io/revision-history-limit: "1"}
spec:
  tls: [{hosts: [shop.example.org], secretName: shop-tls}]
  rules:
    - host: shop.example.org
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
  annotations: {helm.sh/hook: pre-upgrade}
spec:
  template:
    spec:
      restartPolicy: OnFailure
      containers: [{name: migrate, image: "soak/tools:soak", command: ["true"]}]
