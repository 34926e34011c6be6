# A small shop for a look at the dashboard: a front end under changing load, workers, a journal and a nightly job.
# Its programs come from the nodes' own files, so it needs no image.
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: storefront, namespace: shop}
spec:
  replicas: 8
  minReadySeconds: 2
  selector: {matchLabels: {app: storefront}}
  template:
    metadata: {labels: {app: storefront}}
    spec:
      containers:
        - name: http
          command: [sh, -c, 'exec python3 -u -m http.server --directory /usr/share --bind "$HOST" "$PORT"']
          env: [{name: RELEASE, value: "2.3"}]
          ports: [{name: http, containerPort: 8080}]
          readinessProbe: {tcpSocket: {port: http}, periodSeconds: 1}
          resources: {requests: {cpu: 100m, memory: 64Mi}}
      terminationGracePeriodSeconds: 3
---
apiVersion: v1
kind: Service
metadata: {name: storefront, namespace: shop}
spec:
  selector: {app: storefront}
  ports: [{name: http, port: 80, targetPort: http}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: customers, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: customers}}
  template:
    metadata: {labels: {app: customers}}
    spec:
      containers:
        - name: browse
          command:
            - python3
            - -c
            - |
              import math, os, random, time, urllib.request
              shop = "http://{STOREFRONT_SERVICE_HOST}:{STOREFRONT_SERVICE_PORT}".format_map(os.environ)
              while True:
                  time.sleep(0.2 + 0.17 * math.sin(time.time() / 25))
                  try:
                      urllib.request.urlopen(shop + random.choice(["/", "/doc/", "/misc/", "/offers"]), timeout=2).read()
                  except OSError as error:
                      print(error, flush=True)
          resources: {requests: {cpu: 50m, memory: 32Mi}}
      terminationGracePeriodSeconds: 1
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: workers, namespace: shop}
spec:
  replicas: 14
  selector: {matchLabels: {app: workers}}
  template:
    metadata: {labels: {app: workers}}
    spec:
      containers:
        - name: work
          command: [sh, -c, 'while sleep 7; do echo "packed order $(date +%N | cut -c1-5)"; done']
          resources: {requests: {cpu: 100m, memory: 96Mi}}
      terminationGracePeriodSeconds: 1
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: orders, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: orders}}
  template:
    metadata: {labels: {app: orders}}
    spec:
      containers:
        - name: journal
          command: [sh, -c, "while sleep 5; do date >>/data/journal; done"]
          volumeMounts: [{name: data, mountPath: /data}]
          resources: {requests: {cpu: 250m, memory: 256Mi}}
      terminationGracePeriodSeconds: 1
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], storageClassName: replicated, resources: {requests: {storage: 100Mi}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: log-shipper, namespace: shop}
spec:
  selector: {matchLabels: {app: log-shipper}}
  template:
    metadata: {labels: {app: log-shipper}}
    spec:
      containers: [{name: ship, command: [sleep, infinity]}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: invoices, namespace: shop}
spec:
  schedule: "0 3 * * *"
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers: [{name: send, command: [echo, "sent all invoices"]}]
