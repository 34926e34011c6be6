apiVersion: v1
kind: Namespace
metadata: {name: database}
---
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: orders, namespace: database}
spec:
  instances: 3
  imageName: cloudnative-pg/postgresql:@POSTGRES_VERSION@
  storage: {size: 2Gi}
  affinity: {podAntiAffinityType: required}
  postgresql:
    synchronous: {method: any, number: 1}
    parameters: {shared_buffers: 16MB, wal_keep_size: 128MB, max_wal_size: 128MB}
---
# It inserts five rows a second, and connects again through DNS and the Service after every hundred rows.
apiVersion: apps/v1
kind: Deployment
metadata: {name: writer, namespace: database}
spec:
  selector: {matchLabels: {app: writer}}
  template:
    metadata: {labels: {app: writer}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: writer
          image: cloudnative-pg/postgresql:@POSTGRES_VERSION@
          env:
            - {name: PGHOST, value: orders-rw}
            - {name: PGUSER, value: app}
            - {name: PGCONNECT_TIMEOUT, value: "10"}
            - {name: PGPASSWORD, valueFrom: {secretKeyRef: {name: orders-app, key: password}}}
          command:
            - sh
            - -c
            - |
              until psql -c 'create table if not exists orders (placed timestamptz)'; do sleep 5; done
              while sleep 1; do
                yes 'insert into orders values (now()); select pg_sleep(0.2);' | head -n 100 | timeout 60 psql >/dev/null
              done
