apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,post-rollback,pre-delete
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: c
        image: none
        command: [sh, -c, "echo migrated to {{ .Values.greeting }}; test {{ .Values.greeting }} != wrong"]
---
apiVersion: v1
kind: Pod
metadata:
  name: ask
  annotations: {helm.sh/hook: test}
spec:
  restartPolicy: Never
  containers:
  - name: c
    image: none
    command: [sh, -c, "until curl -s -m 5 greeter | grep {{ .Values.greeting }}; do sleep 0.1; done"]
