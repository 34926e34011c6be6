apiVersion: v1
items:
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2026-12-26T04:18:27Z"
    generation: 1
    labels:
      kubernetes.io/metadata.name: default
    name: default
    resourceVersion: "8"
    uid: 41ef768c-53f7-4622-83dd-0bd393154959
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2026-12-26T04:18:27Z"
    generation: 1
    labels:
      kubernetes.io/metadata.name: kube-system
    name: kube-system
    resourceVersion: "9"
    uid: cb83ba40-b71b-41d6-9de2-54cc395781c4
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  kind: Namespace
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"Namespace","metadata":{"annotations":{"team":"café"},"name":"shop"}}
      team: café
    creationTimestamp: "2026-12-26T04:18:47Z"
    generation: 1
    labels:
      kubernetes.io/metadata.name: shop
    name: shop
    resourceVersion: "46"
    uid: ba9bdef8-9deb-4788-8aff-4dbdbd76a0cc
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUSxwJ8XO6HiGSHmtG469j91mKppgwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA1YmJkYjNiMGFlOWNmYzFm
      OTI2M2IxMjAyY2Y4ZGY1ODAgFw02OTAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA1YmJkYjNiMGFlOWNm
      YzFmOTI2M2IxMjAyY2Y4ZGY1ODBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABFgZ
      UTD0/6XvDzrWEED9mF4iIlLiodJdJjok7V+uSQ5gLKmry7WGOgAyULkIDpg2+izy
      KdcNuPBpMaWG5vWgv6qjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBRlIs4lEc75W9RxRFXDQv8VO/TjtzAfBgNVHSMEGDAWgBRl
      Is4lEc75W9RxRFXDQv8VO/TjtzAKBggqhkjOPQQDAgNHADBEAiAM8GPPXhXLCWiD
      2vWRYeMJQ6o9voI+2w0n9GdSUXY+NQIgLMbECAC6Vc8dYo/Lq6t9zlvMtJEPfZo1
      DREWWqgxUj0=
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2026-12-26T04:18:28Z"
    name: kube-root-ca.crt
    namespace: default
    resourceVersion: "30"
    uid: 648db676-3d45-4cd1-a80e-c26b6eb4758b
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUSxwJ8XO6HiGSHmtG469j91mKppgwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA1YmJkYjNiMGFlOWNmYzFm
      OTI2M2IxMjAyY2Y4ZGY1ODAgFw02OTAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA1YmJkYjNiMGFlOWNm
      YzFmOTI2M2IxMjAyY2Y4ZGY1ODBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABFgZ
      UTD0/6XvDzrWEED9mF4iIlLiodJdJjok7V+uSQ5gLKmry7WGOgAyULkIDpg2+izy
      KdcNuPBpMaWG5vWgv6qjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBRlIs4lEc75W9RxRFXDQv8VO/TjtzAfBgNVHSMEGDAWgBRl
      Is4lEc75W9RxRFXDQv8VO/TjtzAKBggqhkjOPQQDAgNHADBEAiAM8GPPXhXLCWiD
      2vWRYeMJQ6o9voI+2w0n9GdSUXY+NQIgLMbECAC6Vc8dYo/Lq6t9zlvMtJEPfZo1
      DREWWqgxUj0=
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2026-12-26T04:18:28Z"
    name: kube-root-ca.crt
    namespace: kube-system
    resourceVersion: "31"
    uid: 0d057e5c-449c-4711-adc9-fb93d82ce4ff
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUSxwJ8XO6HiGSHmtG469j91mKppgwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA1YmJkYjNiMGFlOWNmYzFm
      OTI2M2IxMjAyY2Y4ZGY1ODAgFw02OTAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA1YmJkYjNiMGFlOWNm
      YzFmOTI2M2IxMjAyY2Y4ZGY1ODBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABFgZ
      UTD0/6XvDzrWEED9mF4iIlLiodJdJjok7V+uSQ5gLKmry7WGOgAyULkIDpg2+izy
      KdcNuPBpMaWG5vWgv6qjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBRlIs4lEc75W9RxRFXDQv8VO/TjtzAfBgNVHSMEGDAWgBRl
      Is4lEc75W9RxRFXDQv8VO/TjtzAKBggqhkjOPQQDAgNHADBEAiAM8GPPXhXLCWiD
      2vWRYeMJQ6o9voI+2w0n9GdSUXY+NQIgLMbECAC6Vc8dYo/Lq6t9zlvMtJEPfZo1
      DREWWqgxUj0=
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2026-12-26T04:18:47Z"
    name: kube-root-ca.crt
    namespace: shop
    resourceVersion: "48"
    uid: 4b468248-3386-45ff-9090-5c5e84d85959
- apiVersion: v1
  binaryData:
    blob: AAEC/v8=
  data:
    app.ini: |
      [a]
      b = 1
    greeting: Grüße, 世界
  kind: ConfigMap
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","binaryData":{"blob":"AAEC/v8="},"data":{"app.ini":"[a]\nb = 1\n","greeting":"Grüße, 世界"},"kind":"ConfigMap","metadata":{"annotations":{},"name":"settings","namespace":"shop"}}
    creationTimestamp: "2026-12-26T04:18:47Z"
    name: settings
    namespace: shop
    resourceVersion: "49"
    uid: cde5d19b-352a-4096-8225-d2493ac3feb6
- apiVersion: v1
  data:
    password: czNjcmV0IHdpdGggc3BhY2Vz
  immutable: true
  kind: Secret
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","data":{"password":""},"immutable":true,"kind":"Secret","metadata":{"annotations":{},"name":"door","namespace":"shop"},"type":"Opaque"}
    creationTimestamp: "2026-12-26T04:18:47Z"
    name: door
    namespace: shop
    resourceVersion: "50"
    uid: 231f4120-13ce-44f5-ac67-f2b4c4792a54
  type: Opaque
- apiVersion: v1
  kind: Service
  metadata:
    creationTimestamp: "2026-12-26T04:18:28Z"
    generation: 1
    labels:
      component: apiserver
      provider: kubernetes
    name: kubernetes
    namespace: default
    resourceVersion: "33"
    uid: f0404834-7e43-43ec-8102-714c4c4f1de3
  spec:
    clusterIP: 10.96.0.1
    clusterIPs:
    - 10.96.0.1
    internalTrafficPolicy: Cluster
    ipFamilies:
    - IPv4
    ipFamilyPolicy: SingleStack
    ports:
    - name: https
      port: 443
      protocol: TCP
      targetPort: 7170
    sessionAffinity: None
    type: ClusterIP
  status: {}
- apiVersion: v1
  kind: Service
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"Service","metadata":{"annotations":{},"name":"front","namespace":"shop"},"spec":{"ports":[{"name":"http","nodePort":31080,"port":80,"targetPort":"http"}],"selector":{"app":"front"},"type":"NodePort"}}
    creationTimestamp: "2026-12-26T04:18:47Z"
    generation: 1
    name: front
    namespace: shop
    resourceVersion: "51"
    uid: 297da1d7-1762-46b5-a784-d732cabdeb32
  spec:
    clusterIP: 10.96.119.26
    clusterIPs:
    - 10.96.119.26
    externalTrafficPolicy: Cluster
    internalTrafficPolicy: Cluster
    ipFamilies:
    - IPv4
    ipFamilyPolicy: SingleStack
    ports:
    - name: http
      nodePort: 31080
      port: 80
      protocol: TCP
      targetPort: http
    selector:
      app: front
    sessionAffinity: None
    type: NodePort
  status: {}
- apiVersion: apps/v1
  kind: Deployment
  metadata:
    annotations:
      deployment.kubernetes.io/revision: "3"
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"apps/v1","kind":"Deployment","metadata":{"annotations":{"kubernetes.io/change-cause":"change 3"},"name":"front","namespace":"shop"},"spec":{"replicas":2,"selector":{"matchLabels":{"app":"front"}},"template":{"metadata":{"labels":{"app":"front"}},"spec":{"containers":[{"command":["python3","-m","http.server","$(PORT)","--bind","$(HOST)"],"env":[{"name":"VERSION","value":"3"},{"name":"DOOR","valueFrom":{"secretKeyRef":{"key":"password","name":"door"}}}],"name":"web","ports":[{"containerPort":8080,"name":"http"}],"readinessProbe":{"periodSeconds":1,"tcpSocket":{"port":"http"}},"resources":{"limits":{"memory":"128Mi"},"requests":{"cpu":"10m","memory":"16Mi"}},"volumeMounts":[{"mountPath":"/etc/shop","name":"conf"},{"mountPath":"/scratch","name":"scratch"}]}],"terminationGracePeriodSeconds":1,"volumes":[{"configMap":{"name":"settings"},"name":"conf"},{"emptyDir":{},"name":"scratch"}]}}}}
      kubernetes.io/change-cause: change 3
    creationTimestamp: "2026-12-26T04:18:47Z"
    generation: 3
    name: front
    namespace: shop
    resourceVersion: "314"
    uid: 8d5301cd-c757-406f-a08f-35678df4884a
  spec:
    progressDeadlineSeconds: 600
    replicas: 2
    revisionHistoryLimit: 10
    selector:
      matchLabels:
        app: front
    strategy:
      rollingUpdate:
        maxSurge: 25%
        maxUnavailable: 25%
      type: RollingUpdate
    template:
      metadata:
        labels:
          app: front
      spec:
        containers:
        - command:
          - python3
          - -m
          - http.server
          - $(PORT)
          - --bind
          - $(HOST)
          env:
          - name: VERSION
            value: "3"
          - name: DOOR
            valueFrom:
              secretKeyRef:
                key: password
                name: door
          name: web
          ports:
          - containerPort: 8080
            name: http
            protocol: TCP
          readinessProbe:
            failureThreshold: 3
            periodSeconds: 1
            successThreshold: 1
            tcpSocket:
              port: http
            timeoutSeconds: 1
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 10m
              memory: 16Mi
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
          volumeMounts:
          - mountPath: /etc/shop
            name: conf
          - mountPath: /scratch
            name: scratch
        dnsPolicy: ClusterFirst
        enableServiceLinks: true
        restartPolicy: Always
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 1
        volumes:
        - configMap:
            defaultMode: 420
            name: settings
          name: conf
        - emptyDir: {}
          name: scratch
  status:
    availableReplicas: 2
    conditions:
    - lastTransitionTime: "2026-12-26T04:18:50Z"
      lastUpdateTime: "2026-12-26T04:18:50Z"
      message: Deployment has minimum availability.
      reason: MinimumReplicasAvailable
      status: "True"
      type: Available
    - lastTransitionTime: "2026-12-26T04:18:47Z"
      lastUpdateTime: "2026-12-26T04:19:08Z"
      message: ReplicaSet "front-5tkrkjb69r" has successfully progressed.
      reason: NewReplicaSetAvailable
      status: "True"
      type: Progressing
    observedGeneration: 3
    readyReplicas: 2
    replicas: 2
    terminatingReplicas: 0
    updatedReplicas: 2
- apiVersion: apps/v1
  kind: ReplicaSet
  metadata:
    annotations:
      deployment.kubernetes.io/desired-replicas: "2"
      deployment.kubernetes.io/max-replicas: "3"
      deployment.kubernetes.io/revision: "1"
      kubernetes.io/change-cause: first
    creationTimestamp: "2026-12-26T04:18:47Z"
    generation: 3
    labels:
      app: front
      pod-template-hash: 4hpbbvp92b
    name: front-4hpbbvp92b
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: Deployment
      name: front
      uid: 8d5301cd-c757-406f-a08f-35678df4884a
    resourceVersion: "238"
    uid: 1cbfc814-d14b-441d-a929-7a3c3efc3092
  spec:
    replicas: 0
    selector:
      matchLabels:
        app: front
        pod-template-hash: 4hpbbvp92b
    template:
      metadata:
        labels:
          app: front
          pod-template-hash: 4hpbbvp92b
      spec:
        containers:
        - command:
          - python3
          - -m
          - http.server
          - $(PORT)
          - --bind
          - $(HOST)
          env:
          - name: VERSION
            value: "1"
          - name: DOOR
            valueFrom:
              secretKeyRef:
                key: password
                name: door
          name: web
          ports:
          - containerPort: 8080
            name: http
            protocol: TCP
          readinessProbe:
            failureThreshold: 3
            periodSeconds: 1
            successThreshold: 1
            tcpSocket:
              port: http
            timeoutSeconds: 1
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 10m
              memory: 16Mi
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
          volumeMounts:
          - mountPath: /etc/shop
            name: conf
          - mountPath: /scratch
            name: scratch
        dnsPolicy: ClusterFirst
        enableServiceLinks: true
        restartPolicy: Always
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 1
        volumes:
        - configMap:
            defaultMode: 420
            name: settings
          name: conf
        - emptyDir: {}
          name: scratch
  status:
    observedGeneration: 3
    replicas: 0
    terminatingReplicas: 0
- apiVersion: apps/v1
  kind: ReplicaSet
  metadata:
    annotations:
      deployment.kubernetes.io/desired-replicas: "2"
      deployment.kubernetes.io/max-replicas: "3"
      deployment.kubernetes.io/revision: "3"
      kubernetes.io/change-cause: change 3
    creationTimestamp: "2026-12-26T04:19:05Z"
    generation: 2
    labels:
      app: front
      pod-template-hash: 5tkrkjb69r
    name: front-5tkrkjb69r
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: Deployment
      name: front
      uid: 8d5301cd-c757-406f-a08f-35678df4884a
    resourceVersion: "293"
    uid: 94b5c3f9-8b8f-4697-a111-82c4c07d33c5
  spec:
    replicas: 2
    selector:
      matchLabels:
        app: front
        pod-template-hash: 5tkrkjb69r
    template:
      metadata:
        labels:
          app: front
          pod-template-hash: 5tkrkjb69r
      spec:
        containers:
        - command:
          - python3
          - -m
          - http.server
          - $(PORT)
          - --bind
          - $(HOST)
          env:
          - name: VERSION
            value: "3"
          - name: DOOR
            valueFrom:
              secretKeyRef:
                key: password
                name: door
          name: web
          ports:
          - containerPort: 8080
            name: http
            protocol: TCP
          readinessProbe:
            failureThreshold: 3
            periodSeconds: 1
            successThreshold: 1
            tcpSocket:
              port: http
            timeoutSeconds: 1
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 10m
              memory: 16Mi
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
          volumeMounts:
          - mountPath: /etc/shop
            name: conf
          - mountPath: /scratch
            name: scratch
        dnsPolicy: ClusterFirst
        enableServiceLinks: true
        restartPolicy: Always
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 1
        volumes:
        - configMap:
            defaultMode: 420
            name: settings
          name: conf
        - emptyDir: {}
          name: scratch
  status:
    availableReplicas: 2
    fullyLabeledReplicas: 2
    observedGeneration: 2
    readyReplicas: 2
    replicas: 2
    terminatingReplicas: 0
- apiVersion: apps/v1
  kind: ReplicaSet
  metadata:
    annotations:
      deployment.kubernetes.io/desired-replicas: "2"
      deployment.kubernetes.io/max-replicas: "3"
      deployment.kubernetes.io/revision: "2"
      kubernetes.io/change-cause: change 2
    creationTimestamp: "2026-12-26T04:18:57Z"
    generation: 4
    labels:
      app: front
      pod-template-hash: 7n975qrj8m
    name: front-7n975qrj8m
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: Deployment
      name: front
      uid: 8d5301cd-c757-406f-a08f-35678df4884a
    resourceVersion: "311"
    uid: df5390ed-910c-4dab-b2ca-c833f9f41834
  spec:
    replicas: 0
    selector:
      matchLabels:
        app: front
        pod-template-hash: 7n975qrj8m
    template:
      metadata:
        labels:
          app: front
          pod-template-hash: 7n975qrj8m
      spec:
        containers:
        - command:
          - python3
          - -m
          - http.server
          - $(PORT)
          - --bind
          - $(HOST)
          env:
          - name: VERSION
            value: "2"
          - name: DOOR
            valueFrom:
              secretKeyRef:
                key: password
                name: door
          name: web
          ports:
          - containerPort: 8080
            name: http
            protocol: TCP
          readinessProbe:
            failureThreshold: 3
            periodSeconds: 1
            successThreshold: 1
            tcpSocket:
              port: http
            timeoutSeconds: 1
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 10m
              memory: 16Mi
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
          volumeMounts:
          - mountPath: /etc/shop
            name: conf
          - mountPath: /scratch
            name: scratch
        dnsPolicy: ClusterFirst
        enableServiceLinks: true
        restartPolicy: Always
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 1
        volumes:
        - configMap:
            defaultMode: 420
            name: settings
          name: conf
        - emptyDir: {}
          name: scratch
  status:
    observedGeneration: 4
    replicas: 0
    terminatingReplicas: 0
- apiVersion: v1
  kind: ReplicationController
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"ReplicationController","metadata":{"annotations":{},"name":"ticker","namespace":"shop"},"spec":{"replicas":1,"selector":{"app":"ticker"},"template":{"metadata":{"labels":{"app":"ticker"}},"spec":{"containers":[{"command":["sleep","infinity"],"name":"t"}],"terminationGracePeriodSeconds":1}}}}
    creationTimestamp: "2026-12-26T04:18:47Z"
    generation: 1
    labels:
      app: ticker
    name: ticker
    namespace: shop
    resourceVersion: "80"
    uid: b397425d-1720-4dd3-ae75-8b377c97d0e6
  spec:
    replicas: 1
    selector:
      app: ticker
    template:
      metadata:
        labels:
          app: ticker
      spec:
        containers:
        - command:
          - sleep
          - "infinity"
          name: t
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
        dnsPolicy: ClusterFirst
        enableServiceLinks: true
        restartPolicy: Always
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 1
  status:
    availableReplicas: 1
    fullyLabeledReplicas: 1
    observedGeneration: 1
    readyReplicas: 1
    replicas: 1
- apiVersion: scheduling.k8s.io/v1
  kind: PriorityClass
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"scheduling.k8s.io/v1","kind":"PriorityClass","metadata":{"annotations":{},"name":"high"},"value":1000}
    creationTimestamp: "2026-12-26T04:18:47Z"
    name: high
    resourceVersion: "61"
    uid: c4737026-bf5e-4388-86a6-b522f53a0e57
  preemptionPolicy: PreemptLowerPriority
  value: 1000
- apiVersion: node.k8s.io/v1
  handler: plain
  kind: RuntimeClass
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"node.k8s.io/v1","handler":"plain","kind":"RuntimeClass","metadata":{"annotations":{},"name":"plain"}}
    creationTimestamp: "2026-12-26T04:18:48Z"
    name: plain
    resourceVersion: "73"
    uid: b18a57af-c33b-406a-a8a7-bb6cfdf28cc3
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"coordination.k8s.io/v1","kind":"Lease","metadata":{"annotations":{},"name":"lock","namespace":"shop"},"spec":{"holderIdentity":"somebody","leaseDurationSeconds":15}}
    creationTimestamp: "2026-12-26T04:18:48Z"
    name: lock
    namespace: shop
    resourceVersion: "76"
    uid: 8e46678f-3cb0-4245-bd8e-7711574f8058
  spec:
    holderIdentity: somebody
    leaseDurationSeconds: 15
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      volume.kubernetes.io/selected-node: n1
    creationTimestamp: "2026-12-26T04:18:49Z"
    finalizers:
    - kubernetes.io/pvc-protection
    labels:
      app: db
    name: data-db-0
    namespace: shop
    resourceVersion: "151"
    uid: 0f470ab0-f9b0-443e-936a-ffed1abb7347
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 1Mi
    storageClassName: local
    volumeMode: Filesystem
    volumeName: pvc-0f470ab0-f9b0-443e-936a-ffed1abb7347
  status:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 1Mi
    phase: Bound
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"PersistentVolumeClaim","metadata":{"annotations":{},"name":"disk","namespace":"shop"},"spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Gi"}}}}
    creationTimestamp: "2026-12-26T04:18:48Z"
    name: disk
    namespace: shop
    resourceVersion: "82"
    uid: e6b03afa-0c7f-42cc-98c9-59604de340d7
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 1Gi
    storageClassName: local
    volumeMode: Filesystem
  status:
    phase: Pending
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      orchestra.dev/at-most-one: pinned
    creationTimestamp: "2026-12-26T04:18:50Z"
    generateName: db-
    generation: 1
    labels:
      app: db
      apps.kubernetes.io/pod-index: "0"
      controller-revision-hash: db-qm8f72cmwr
      statefulset.kubernetes.io/pod-name: db-0
    name: db-0
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: StatefulSet
      name: db
      uid: b2fec5f5-7298-47f5-9342-e6d8d76e0285
    resourceVersion: "166"
    uid: e6c0319b-51ff-4856-b5c9-ef46f96abc58
  spec:
    containers:
    - command:
      - sh
      - run
      image: box:1
      imagePullPolicy: IfNotPresent
      name: db
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /data
        name: data
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    hostname: db-0
    nodeName: n1
    restartPolicy: Always
    schedulerName: default-scheduler
    securityContext: {}
    subdomain: db
    terminationGracePeriodSeconds: 1
    volumes:
    - name: data
      persistentVolumeClaim:
        claimName: data-db-0
  status:
    conditions:
    - lastTransitionTime: "2026-12-26T04:18:52Z"
      status: "True"
      type: PodScheduled
    - lastTransitionTime: "2026-12-26T04:18:52Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-26T04:18:52Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-26T04:18:53Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-26T04:18:53Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    containerStatuses:
    - containerID: orchestra://e6c0319b-51ff-4856-b5c9-ef46f96abc58/db/1
      image: box:1
      imageID: box@sha256:466277685659c241a638b308487b0bed891a40560b9236286dab9a4621bca052
      name: db
      ready: true
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2026-12-26T04:18:53Z"
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.9
    podIPs:
    - ip: 10.244.0.9
    qosClass: BestEffort
    startTime: "2026-12-26T04:18:52Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2026-12-26T04:18:50Z"
    generateName: each-
    generation: 1
    labels:
      app: each
      controller-revision-hash: r97g6thk9s
      pod-template-generation: "1"
    name: each-n5g5q
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: DaemonSet
      name: each
      uid: eb126728-4da0-490f-9d2c-6e01b01eb5b8
    resourceVersion: "139"
    uid: 8080d382-470f-43da-8c86-59c7f326a4ef
  spec:
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms:
          - matchFields:
            - key: metadata.name
              operator: In
              values:
              - n1
    containers:
    - command:
      - sleep
      - "infinity"
      name: c
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    nodeName: n1
    restartPolicy: Always
    schedulerName: default-scheduler
    securityContext: {}
    terminationGracePeriodSeconds: 1
    tolerations:
    - effect: NoExecute
      key: node.kubernetes.io/not-ready
      operator: Exists
    - effect: NoExecute
      key: node.kubernetes.io/unreachable
      operator: Exists
    - effect: NoSchedule
      key: node.kubernetes.io/unschedulable
      operator: Exists
    - effect: NoSchedule
      key: node.kubernetes.io/memory-pressure
      operator: Exists
    - effect: NoSchedule
      key: node.kubernetes.io/disk-pressure
      operator: Exists
    - effect: NoSchedule
      key: node.kubernetes.io/pid-pressure
      operator: Exists
  status:
    conditions:
    - lastTransitionTime: "2026-12-26T04:18:50Z"
      status: "True"
      type: PodScheduled
    - lastTransitionTime: "2026-12-26T04:18:50Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-26T04:18:50Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-26T04:18:50Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-26T04:18:50Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    containerStatuses:
    - containerID: orchestra://8080d382-470f-43da-8c86-59c7f326a4ef/c/1
      image: ""
      imageID: ""
      name: c
      ready: true
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2026-12-26T04:18:50Z"
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.7
    podIPs:
    - ip: 10.244.0.7
    qosClass: BestEffort
    startTime: "2026-12-26T04:18:50Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2026-12-26T04:19:05Z"
    generateName: front-5tkrkjb69r-
    generation: 1
    labels:
      app: front
      pod-template-hash: 5tkrkjb69r
    name: front-5tkrkjb69r-pkcgj
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: ReplicaSet
      name: front-5tkrkjb69r
      uid: 94b5c3f9-8b8f-4697-a111-82c4c07d33c5
    resourceVersion: "257"
    uid: 12b8db47-4df3-4f3b-86ba-086698688b8f
  spec:
    containers:
    - command:
      - python3
      - -m
      - http.server
      - $(PORT)
      - --bind
      - $(HOST)
      env:
      - name: VERSION
        value: "3"
      - name: DOOR
        valueFrom:
          secretKeyRef:
            key: password
            name: door
      name: web
      ports:
      - containerPort: 8080
        name: http
        protocol: TCP
      readinessProbe:
        failureThreshold: 3
        periodSeconds: 1
        successThreshold: 1
        tcpSocket:
          port: http
        timeoutSeconds: 1
      resizePolicy:
      - resourceName: cpu
        restartPolicy: NotRequired
      - resourceName: memory
        restartPolicy: NotRequired
      resources:
        limits:
          memory: 128Mi
        requests:
          cpu: 10m
          memory: 16Mi
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /etc/shop
        name: conf
      - mountPath: /scratch
        name: scratch
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    nodeName: n1
    restartPolicy: Always
    schedulerName: default-scheduler
    securityContext: {}
    terminationGracePeriodSeconds: 1
    volumes:
    - configMap:
        defaultMode: 420
        name: settings
      name: conf
    - emptyDir: {}
      name: scratch
  status:
    conditions:
    - lastTransitionTime: "2026-12-26T04:19:05Z"
      status: "True"
      type: PodScheduled
    - lastTransitionTime: "2026-12-26T04:19:05Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-26T04:19:05Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-26T04:19:06Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-26T04:19:06Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    containerStatuses:
    - allocatedResources:
        cpu: 10m
        memory: 16Mi
      containerID: orchestra://12b8db47-4df3-4f3b-86ba-086698688b8f/web/1
      image: ""
      imageID: ""
      name: web
      ports:
      - containerPort: 8080
        hostIP: 10.244.0.12
        hostPort: 8080
        name: http
        protocol: TCP
      ready: true
      resources:
        limits:
          memory: 128Mi
        requests:
          cpu: 10m
          memory: 16Mi
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2026-12-26T04:19:05Z"
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.12
    podIPs:
    - ip: 10.244.0.12
    qosClass: Burstable
    startTime: "2026-12-26T04:19:05Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2026-12-26T04:19:07Z"
    generateName: front-5tkrkjb69r-
    generation: 1
    labels:
      app: front
      pod-template-hash: 5tkrkjb69r
    name: front-5tkrkjb69r-tgnkl
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: ReplicaSet
      name: front-5tkrkjb69r
      uid: 94b5c3f9-8b8f-4697-a111-82c4c07d33c5
    resourceVersion: "292"
    uid: b35d6082-45b9-4d88-b10d-d212bc56ce7d
  spec:
    containers:
    - command:
      - python3
      - -m
      - http.server
      - $(PORT)
      - --bind
      - $(HOST)
      env:
      - name: VERSION
        value: "3"
      - name: DOOR
        valueFrom:
          secretKeyRef:
            key: password
            name: door
      name: web
      ports:
      - containerPort: 8080
        name: http
        protocol: TCP
      readinessProbe:
        failureThreshold: 3
        periodSeconds: 1
        successThreshold: 1
        tcpSocket:
          port: http
        timeoutSeconds: 1
      resizePolicy:
      - resourceName: cpu
        restartPolicy: NotRequired
      - resourceName: memory
        restartPolicy: NotRequired
      resources:
        limits:
          memory: 128Mi
        requests:
          cpu: 10m
          memory: 16Mi
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /etc/shop
        name: conf
      - mountPath: /scratch
        name: scratch
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    nodeName: n1
    restartPolicy: Always
    schedulerName: default-scheduler
    securityContext: {}
    terminationGracePeriodSeconds: 1
    volumes:
    - configMap:
        defaultMode: 420
        name: settings
      name: conf
    - emptyDir: {}
      name: scratch
  status:
    conditions:
    - lastTransitionTime: "2026-12-26T04:19:07Z"
      status: "True"
      type: PodScheduled
    - lastTransitionTime: "2026-12-26T04:19:08Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-26T04:19:08Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-26T04:19:08Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-26T04:19:08Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    containerStatuses:
    - allocatedResources:
        cpu: 10m
        memory: 16Mi
      containerID: orchestra://b35d6082-45b9-4d88-b10d-d212bc56ce7d/web/1
      image: ""
      imageID: ""
      name: web
      ports:
      - containerPort: 8080
        hostIP: 10.244.0.13
        hostPort: 8080
        name: http
        protocol: TCP
      ready: true
      resources:
        limits:
          memory: 128Mi
        requests:
          cpu: 10m
          memory: 16Mi
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2026-12-26T04:19:07Z"
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.13
    podIPs:
    - ip: 10.244.0.13
    qosClass: Burstable
    startTime: "2026-12-26T04:19:07Z"
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"Pod","metadata":{"annotations":{"orchestra.dev/at-most-one":"true"},"name":"once","namespace":"shop"},"spec":{"containers":[{"command":["sh","-c","echo done; exit 3"],"name":"c"}],"restartPolicy":"Never"}}
      orchestra.dev/at-most-one: "true"
    creationTimestamp: "2026-12-26T04:18:49Z"
    generation: 1
    name: once
    namespace: shop
    resourceVersion: "113"
    uid: db94a238-4d5c-48a5-80ca-066b27516ac6
  spec:
    containers:
    - command:
      - sh
      - -c
      - echo done; exit 3
      name: c
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    nodeName: n1
    restartPolicy: Never
    schedulerName: default-scheduler
    securityContext: {}
    terminationGracePeriodSeconds: 30
  status:
    conditions:
    - lastTransitionTime: "2026-12-26T04:18:49Z"
      status: "True"
      type: PodScheduled
    - lastTransitionTime: "2026-12-26T04:18:49Z"
      observedGeneration: 1
      reason: ""
      status: "False"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-26T04:18:49Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-26T04:18:49Z"
      observedGeneration: 1
      reason: PodFailed
      status: "False"
      type: Ready
    - lastTransitionTime: "2026-12-26T04:18:49Z"
      observedGeneration: 1
      reason: PodFailed
      status: "False"
      type: ContainersReady
    containerStatuses:
    - containerID: orchestra://db94a238-4d5c-48a5-80ca-066b27516ac6/c/1
      image: ""
      imageID: ""
      name: c
      ready: false
      restartCount: 0
      started: false
      state:
        terminated:
          containerID: orchestra://db94a238-4d5c-48a5-80ca-066b27516ac6/c/1
          exitCode: 3
          finishedAt: "2026-12-26T04:18:49Z"
          reason: Error
          startedAt: "2026-12-26T04:18:49Z"
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Failed
    podIP: 10.244.0.5
    podIPs:
    - ip: 10.244.0.5
    qosClass: BestEffort
    startTime: "2026-12-26T04:18:49Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2026-12-26T04:18:47Z"
    generateName: ticker-
    generation: 1
    labels:
      app: ticker
    name: ticker-922qm
    namespace: shop
    ownerReferences:
    - apiVersion: v1
      blockOwnerDeletion: true
      controller: true
      kind: ReplicationController
      name: ticker
      uid: b397425d-1720-4dd3-ae75-8b377c97d0e6
    resourceVersion: "78"
    uid: 42fa15fc-e339-416d-8fcc-3fe9b3666f25
  spec:
    containers:
    - command:
      - sleep
      - "infinity"
      name: t
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    nodeName: n1
    restartPolicy: Always
    schedulerName: default-scheduler
    securityContext: {}
    terminationGracePeriodSeconds: 1
  status:
    conditions:
    - lastTransitionTime: "2026-12-26T04:18:48Z"
      status: "True"
      type: PodScheduled
    - lastTransitionTime: "2026-12-26T04:18:48Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-26T04:18:48Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-26T04:18:48Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-26T04:18:48Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    containerStatuses:
    - containerID: orchestra://42fa15fc-e339-416d-8fcc-3fe9b3666f25/t/1
      image: ""
      imageID: ""
      name: t
      ready: true
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2026-12-26T04:18:48Z"
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.3
    podIPs:
    - ip: 10.244.0.3
    qosClass: BestEffort
    startTime: "2026-12-26T04:18:48Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2026-12-26T04:18:51Z"
    generateName: twice-
    generation: 1
    labels:
      batch.kubernetes.io/controller-uid: bb15dcea-7517-4065-b8d0-9b51939d97e3
      batch.kubernetes.io/job-name: twice
      controller-uid: bb15dcea-7517-4065-b8d0-9b51939d97e3
      job-name: twice
    name: twice-6khx2
    namespace: shop
    ownerReferences:
    - apiVersion: batch/v1
      blockOwnerDeletion: true
      controller: true
      kind: Job
      name: twice
      uid: bb15dcea-7517-4065-b8d0-9b51939d97e3
    resourceVersion: "159"
    uid: 4ffa9d0a-49a1-4873-8940-2517dc0de7b8
  spec:
    containers:
    - command:
      - "true"
      name: c
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    nodeName: n1
    restartPolicy: Never
    schedulerName: default-scheduler
    securityContext: {}
    terminationGracePeriodSeconds: 30
  status:
    conditions:
    - lastTransitionTime: "2026-12-26T04:18:51Z"
      status: "True"
      type: PodScheduled
    - lastTransitionTime: "2026-12-26T04:18:51Z"
      observedGeneration: 1
      reason: ""
      status: "False"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-26T04:18:51Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-26T04:18:51Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: Ready
    - lastTransitionTime: "2026-12-26T04:18:51Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: ContainersReady
    containerStatuses:
    - containerID: orchestra://4ffa9d0a-49a1-4873-8940-2517dc0de7b8/c/1
      image: ""
      imageID: ""
      name: c
      ready: false
      restartCount: 0
      started: false
      state:
        terminated:
          containerID: orchestra://4ffa9d0a-49a1-4873-8940-2517dc0de7b8/c/1
          exitCode: 0
          finishedAt: "2026-12-26T04:18:51Z"
          reason: Completed
          startedAt: "2026-12-26T04:18:51Z"
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Succeeded
    podIP: 10.244.0.8
    podIPs:
    - ip: 10.244.0.8
    qosClass: BestEffort
    startTime: "2026-12-26T04:18:51Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2026-12-26T04:18:50Z"
    generateName: twice-
    generation: 1
    labels:
      batch.kubernetes.io/controller-uid: bb15dcea-7517-4065-b8d0-9b51939d97e3
      batch.kubernetes.io/job-name: twice
      controller-uid: bb15dcea-7517-4065-b8d0-9b51939d97e3
      job-name: twice
    name: twice-vh2zl
    namespace: shop
    ownerReferences:
    - apiVersion: batch/v1
      blockOwnerDeletion: true
      controller: true
      kind: Job
      name: twice
      uid: bb15dcea-7517-4065-b8d0-9b51939d97e3
    resourceVersion: "148"
    uid: 1663aaa8-19b5-4d73-a6c9-206711a22469
  spec:
    containers:
    - command:
      - "true"
      name: c
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    nodeName: n1
    restartPolicy: Never
    schedulerName: default-scheduler
    securityContext: {}
    terminationGracePeriodSeconds: 30
  status:
    conditions:
    - lastTransitionTime: "2026-12-26T04:18:50Z"
      status: "True"
      type: PodScheduled
    - lastTransitionTime: "2026-12-26T04:18:50Z"
      observedGeneration: 1
      reason: ""
      status: "False"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-26T04:18:50Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-26T04:18:50Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: Ready
    - lastTransitionTime: "2026-12-26T04:18:50Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: ContainersReady
    containerStatuses:
    - containerID: orchestra://1663aaa8-19b5-4d73-a6c9-206711a22469/c/1
      image: ""
      imageID: ""
      name: c
      ready: false
      restartCount: 0
      started: false
      state:
        terminated:
          containerID: orchestra://1663aaa8-19b5-4d73-a6c9-206711a22469/c/1
          exitCode: 0
          finishedAt: "2026-12-26T04:18:50Z"
          reason: Completed
          startedAt: "2026-12-26T04:18:50Z"
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Succeeded
    podIP: 10.244.0.6
    podIPs:
    - ip: 10.244.0.6
    qosClass: BestEffort
    startTime: "2026-12-26T04:18:50Z"
- apiVersion: v1
  kind: Node
  metadata:
    annotations:
      orchestra.dev/agent-labels: kubernetes.io/arch,kubernetes.io/hostname,kubernetes.io/os,orchestra.dev/cgroups,orchestra.dev/network,orchestra.dev/runtime
    creationTimestamp: "2026-12-26T04:18:36Z"
    generation: 1
    labels:
      kubernetes.io/arch: amd64
      kubernetes.io/hostname: n1
      kubernetes.io/os: linux
      orchestra.dev/cgroups: v1
      orchestra.dev/network: pods
      orchestra.dev/runtime: namespaces
    name: n1
    resourceVersion: "163"
    uid: 6a020506-d350-4182-94e3-c50d0c492e63
  spec:
    podCIDR: 10.244.0.0/24
    podCIDRs:
    - 10.244.0.0/24
  status:
    addresses:
    - address: 127.84.0.11
      type: InternalIP
    - address: n1
      type: Hostname
    allocatable:
      cpu: "2"
      ephemeral-storage: 264212084Ki
      memory: 24681188Ki
      pods: "110"
    capacity:
      cpu: "2"
      ephemeral-storage: 264212084Ki
      memory: 24681188Ki
      pods: "110"
    conditions:
    - lastHeartbeatTime: "2026-12-26T04:18:36Z"
      lastTransitionTime: "2026-12-26T04:18:36Z"
      message: the agent has sufficient memory available
      reason: AgentHasSufficientMemory
      status: "False"
      type: MemoryPressure
    - lastHeartbeatTime: "2026-12-26T04:18:36Z"
      lastTransitionTime: "2026-12-26T04:18:36Z"
      message: the agent has no disk pressure
      reason: AgentHasNoDiskPressure
      status: "False"
      type: DiskPressure
    - lastHeartbeatTime: "2026-12-26T04:18:36Z"
      lastTransitionTime: "2026-12-26T04:18:36Z"
      message: the agent has sufficient PID available
      reason: AgentHasSufficientPID
      status: "False"
      type: PIDPressure
    - lastHeartbeatTime: "2026-12-26T04:18:36Z"
      lastTransitionTime: "2026-12-26T04:18:36Z"
      message: the machine has the address 127.84.0.11
      reason: AddressIsHere
      status: "False"
      type: NetworkUnavailable
    - lastHeartbeatTime: "2026-12-26T04:18:37Z"
      lastTransitionTime: "2026-12-26T04:18:37Z"
      message: pods get addresses of 10.244.0.0/24 with MTU 1500, and reach other nodes by plain routes; nftables serves Services
      reason: Routes
      status: "True"
      type: PodNetwork
    - lastHeartbeatTime: "2026-12-26T04:18:36Z"
      lastTransitionTime: "2026-12-26T04:18:36Z"
      message: containers have namespaces
      reason: NamespacesInUse
      status: "True"
      type: PodsIsolated
    - lastHeartbeatTime: "2026-12-26T04:18:36Z"
      lastTransitionTime: "2026-12-26T04:18:36Z"
      message: control groups hold pods to their limits
      reason: ControlGroupsInUse
      status: "True"
      type: LimitsEnforced
    - lastHeartbeatTime: "2026-12-26T04:18:37Z"
      lastTransitionTime: "2026-12-26T04:18:37Z"
      message: the agent's session is open
      reason: AgentReady
      status: "True"
      type: Ready
    images:
    - names:
      - box@sha256:466277685659c241a638b308487b0bed891a40560b9236286dab9a4621bca052
      - box:1
      sizeBytes: 102
    nodeInfo:
      architecture: amd64
      bootID: 9b23951a-57ff-484f-8fa4-7a4db064f8f9
      containerRuntimeVersion: orchestra-namespaces://0.4.0.dev0
      kernelVersion: 7.3.0-fc-v793
      kubeProxyVersion: v0.4.0.dev0
      kubeletVersion: v0.4.0.dev0
      machineID: 3d1219c7c4c5404aaa1f6d2a48adfda4
      operatingSystem: linux
      osImage: Debian GNU/Linux 12 (bookworm)
      systemUUID: ""
- apiVersion: apps/v1
  kind: StatefulSet
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"apps/v1","kind":"StatefulSet","metadata":{"annotations":{},"name":"db","namespace":"shop"},"spec":{"replicas":1,"selector":{"matchLabels":{"app":"db"}},"serviceName":"db","template":{"metadata":{"labels":{"app":"db"}},"spec":{"containers":[{"command":["sh","run"],"image":"box:1","name":"db","volumeMounts":[{"mountPath":"/data","name":"data"}]}],"terminationGracePeriodSeconds":1}},"volumeClaimTemplates":[{"metadata":{"name":"data"},"spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Mi"}}}}]}}
    creationTimestamp: "2026-12-26T04:18:49Z"
    generation: 1
    name: db
    namespace: shop
    resourceVersion: "167"
    uid: b2fec5f5-7298-47f5-9342-e6d8d76e0285
  spec:
    persistentVolumeClaimRetentionPolicy:
      whenDeleted: Retain
      whenScaled: Retain
    podManagementPolicy: OrderedReady
    replicas: 1
    revisionHistoryLimit: 10
    selector:
      matchLabels:
        app: db
    serviceName: db
    template:
      metadata:
        labels:
          app: db
      spec:
        containers:
        - command:
          - sh
          - run
          image: box:1
          imagePullPolicy: IfNotPresent
          name: db
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
          volumeMounts:
          - mountPath: /data
            name: data
        dnsPolicy: ClusterFirst
        enableServiceLinks: true
        restartPolicy: Always
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 1
    updateStrategy:
      rollingUpdate:
        maxUnavailable: 1
        partition: 0
      type: RollingUpdate
    volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
        - ReadWriteOnce
        resources:
          requests:
            storage: 1Mi
        volumeMode: Filesystem
      status:
        phase: Pending
  status:
    availableReplicas: 1
    currentReplicas: 1
    currentRevision: db-qm8f72cmwr
    observedGeneration: 1
    readyReplicas: 1
    replicas: 1
    updateRevision: db-qm8f72cmwr
    updatedReplicas: 1
- apiVersion: apps/v1
  kind: DaemonSet
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"apps/v1","kind":"DaemonSet","metadata":{"annotations":{},"name":"each","namespace":"shop"},"spec":{"selector":{"matchLabels":{"app":"each"}},"template":{"metadata":{"labels":{"app":"each"}},"spec":{"containers":[{"command":["sleep","infinity"],"name":"c"}],"terminationGracePeriodSeconds":1}}}}
    creationTimestamp: "2026-12-26T04:18:50Z"
    generation: 1
    name: each
    namespace: shop
    resourceVersion: "141"
    uid: eb126728-4da0-490f-9d2c-6e01b01eb5b8
  spec:
    revisionHistoryLimit: 10
    selector:
      matchLabels:
        app: each
    template:
      metadata:
        labels:
          app: each
      spec:
        containers:
        - command:
          - sleep
          - "infinity"
          name: c
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
        dnsPolicy: ClusterFirst
        enableServiceLinks: true
        restartPolicy: Always
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 1
    updateStrategy:
      rollingUpdate:
        maxSurge: 0
        maxUnavailable: 1
      type: RollingUpdate
  status:
    currentNumberScheduled: 1
    desiredNumberScheduled: 1
    numberAvailable: 1
    numberMisscheduled: 0
    numberReady: 1
    observedGeneration: 1
    updatedNumberScheduled: 1
- apiVersion: batch/v1
  kind: Job
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"batch/v1","kind":"Job","metadata":{"annotations":{},"name":"twice","namespace":"shop"},"spec":{"completions":2,"template":{"spec":{"containers":[{"command":["true"],"name":"c"}],"restartPolicy":"Never"}}}}
    creationTimestamp: "2026-12-26T04:18:50Z"
    generation: 1
    labels:
      batch.kubernetes.io/controller-uid: bb15dcea-7517-4065-b8d0-9b51939d97e3
      batch.kubernetes.io/job-name: twice
      controller-uid: bb15dcea-7517-4065-b8d0-9b51939d97e3
      job-name: twice
    name: twice
    namespace: shop
    resourceVersion: "160"
    uid: bb15dcea-7517-4065-b8d0-9b51939d97e3
  spec:
    backoffLimit: 6
    completionMode: NonIndexed
    completions: 2
    manualSelector: false
    parallelism: 1
    podReplacementPolicy: TerminatingOrFailed
    selector:
      matchLabels:
        batch.kubernetes.io/controller-uid: bb15dcea-7517-4065-b8d0-9b51939d97e3
    suspend: false
    template:
      metadata:
        labels:
          batch.kubernetes.io/controller-uid: bb15dcea-7517-4065-b8d0-9b51939d97e3
          batch.kubernetes.io/job-name: twice
          controller-uid: bb15dcea-7517-4065-b8d0-9b51939d97e3
          job-name: twice
      spec:
        containers:
        - command:
          - "true"
          name: c
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
        dnsPolicy: ClusterFirst
        enableServiceLinks: true
        restartPolicy: Never
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 30
  status:
    completionTime: "2026-12-26T04:18:52Z"
    conditions:
    - lastProbeTime: "2026-12-26T04:18:52Z"
      lastTransitionTime: "2026-12-26T04:18:52Z"
      message: Reached expected number of succeeded pods
      reason: CompletionsReached
      status: "True"
      type: SuccessCriteriaMet
    - lastProbeTime: "2026-12-26T04:18:52Z"
      lastTransitionTime: "2026-12-26T04:18:52Z"
      message: Reached expected number of succeeded pods
      reason: CompletionsReached
      status: "True"
      type: Complete
    ready: 0
    startTime: "2026-12-26T04:18:50Z"
    succeeded: 2
    terminating: 0
    uncountedTerminatedPods: {}
- apiVersion: batch/v1
  kind: CronJob
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"batch/v1","kind":"CronJob","metadata":{"annotations":{},"name":"yearly","namespace":"shop"},"spec":{"jobTemplate":{"spec":{"template":{"spec":{"containers":[{"command":["true"],"name":"c"}],"restartPolicy":"Never"}}}},"schedule":"7 3 29 2 *","suspend":true,"timeZone":"Europe/Berlin"}}
    creationTimestamp: "2026-12-26T04:18:49Z"
    generation: 1
    name: yearly
    namespace: shop
    resourceVersion: "101"
    uid: 952f9fa1-45f7-4fa1-9f77-d0d34611f89b
  spec:
    concurrencyPolicy: Allow
    failedJobsHistoryLimit: 1
    jobTemplate:
      spec:
        template:
          spec:
            containers:
            - command:
              - "true"
              name: c
              terminationMessagePath: /dev/termination-log
              terminationMessagePolicy: File
            dnsPolicy: ClusterFirst
            enableServiceLinks: true
            restartPolicy: Never
            schedulerName: default-scheduler
            securityContext: {}
            terminationGracePeriodSeconds: 30
    schedule: 7 3 29 2 *
    successfulJobsHistoryLimit: 3
    suspend: true
    timeZone: Europe/Berlin
  status: {}
- apiVersion: apps/v1
  data:
    spec:
      template:
        $patch: replace
        metadata:
          labels:
            app: db
        spec:
          containers:
          - command:
            - sh
            - run
            image: box:1
            imagePullPolicy: IfNotPresent
            name: db
            terminationMessagePath: /dev/termination-log
            terminationMessagePolicy: File
            volumeMounts:
            - mountPath: /data
              name: data
          dnsPolicy: ClusterFirst
          enableServiceLinks: true
          restartPolicy: Always
          schedulerName: default-scheduler
          securityContext: {}
          terminationGracePeriodSeconds: 1
  kind: ControllerRevision
  metadata:
    creationTimestamp: "2026-12-26T04:18:49Z"
    labels:
      app: db
      controller-revision-hash: qm8f72cmwr
    name: db-qm8f72cmwr
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: StatefulSet
      name: db
      uid: b2fec5f5-7298-47f5-9342-e6d8d76e0285
    resourceVersion: "97"
    uid: 62ca7c0b-5f33-4727-a80d-58d648024159
  revision: 1
- apiVersion: apps/v1
  data:
    spec:
      template:
        $patch: replace
        metadata:
          labels:
            app: each
        spec:
          containers:
          - command:
            - sleep
            - "infinity"
            name: c
            terminationMessagePath: /dev/termination-log
            terminationMessagePolicy: File
          dnsPolicy: ClusterFirst
          enableServiceLinks: true
          restartPolicy: Always
          schedulerName: default-scheduler
          securityContext: {}
          terminationGracePeriodSeconds: 1
  kind: ControllerRevision
  metadata:
    creationTimestamp: "2026-12-26T04:18:50Z"
    labels:
      app: each
      controller-revision-hash: r97g6thk9s
    name: each-r97g6thk9s
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: DaemonSet
      name: each
      uid: eb126728-4da0-490f-9d2c-6e01b01eb5b8
    resourceVersion: "121"
    uid: 76848c12-e767-4ffa-9156-d6f46fd1d4fb
  revision: 1
- apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"policy/v1","kind":"PodDisruptionBudget","metadata":{"annotations":{},"name":"db","namespace":"shop"},"spec":{"minAvailable":"50%","selector":{"matchLabels":{"app":"db"}}}}
    creationTimestamp: "2026-12-26T04:18:50Z"
    generation: 1
    name: db
    namespace: shop
    resourceVersion: "168"
    uid: 229dd44f-688d-47cc-9766-8f16d4387146
  spec:
    minAvailable: 50%
    selector:
      matchLabels:
        app: db
  status:
    conditions:
    - lastTransitionTime: "2026-12-26T04:18:50Z"
      message: ""
      observedGeneration: 1
      reason: InsufficientPods
      status: "False"
      type: DisruptionAllowed
    currentHealthy: 1
    desiredHealthy: 1
    disruptionsAllowed: 0
    expectedPods: 1
    observedGeneration: 1
- apiVersion: v1
  kind: ResourceQuota
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"ResourceQuota","metadata":{"annotations":{},"name":"pods","namespace":"shop"},"spec":{"hard":{"pods":"50"}}}
    creationTimestamp: "2026-12-26T04:18:50Z"
    generation: 1
    name: pods
    namespace: shop
    resourceVersion: "309"
    uid: 4cf36d2c-a6c5-4013-8b7d-672d6f8698c2
  spec:
    hard:
      pods: "50"
  status:
    hard:
      pods: "50"
    used:
      pods: "5"
- apiVersion: v1
  kind: PersistentVolume
  metadata:
    annotations:
      orchestra.dev/provided: 1Mi
      orchestra.dev/quota: none
      pv.kubernetes.io/provisioned-by: orchestra.dev/local
    creationTimestamp: "2026-12-26T04:18:50Z"
    finalizers:
    - kubernetes.io/pv-protection
    name: pvc-0f470ab0-f9b0-443e-936a-ffed1abb7347
    resourceVersion: "138"
    uid: d4c12cbc-6c43-46f6-acc7-bd8ea252aae0
  spec:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 1Mi
    claimRef:
      apiVersion: v1
      kind: PersistentVolumeClaim
      name: data-db-0
      namespace: shop
      uid: 0f470ab0-f9b0-443e-936a-ffed1abb7347
    local:
      path: volumes/pvc-0f470ab0-f9b0-443e-936a-ffed1abb7347/data
    nodeAffinity:
      required:
        nodeSelectorTerms:
        - matchFields:
          - key: metadata.name
            operator: In
            values:
            - n1
    persistentVolumeReclaimPolicy: Delete
    storageClassName: local
    volumeMode: Filesystem
  status:
    lastPhaseTransitionTime: "2026-12-26T04:18:50Z"
    phase: Bound
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"rbac.authorization.k8s.io/v1","kind":"RoleBinding","metadata":{"annotations":{},"name":"dev","namespace":"shop"},"roleRef":{"apiGroup":"rbac.authorization.k8s.io","kind":"ClusterRole","name":"edit"},"subjects":[{"apiGroup":"rbac.authorization.k8s.io","kind":"Group","name":"dev"}]}
    creationTimestamp: "2026-12-26T04:18:51Z"
    name: dev
    namespace: shop
    resourceVersion: "142"
    uid: 3b37067f-d828-4e48-befe-68a524a94b1c
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: edit
  subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: Group
    name: dev
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2026-12-26T04:18:28Z"
    name: default
    namespace: default
    resourceVersion: "28"
    uid: a9cddca9-778b-4ade-beea-17c57873b80d
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2026-12-26T04:18:28Z"
    name: default
    namespace: kube-system
    resourceVersion: "29"
    uid: 23d06fa1-3c4a-4b04-8bf3-717debfea237
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2026-12-26T04:18:47Z"
    name: default
    namespace: shop
    resourceVersion: "47"
    uid: e9246f2a-de04-4bee-918a-adfa15e4a76f
kind: List
metadata:
  resourceVersion: ""
