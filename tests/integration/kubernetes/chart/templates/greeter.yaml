{{- $old := lookup "v1" "Secret" .Release.Namespace "greeter" }}
apiVersion: v1
kind: Secret
metadata: {name: greeter}
data:
  password: {{ dig "data" "password" (randAlphaNum 12 | b64enc) $old }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: greeter}
spec:
  selector: {matchLabels: {app: greeter}}
  template:
    metadata: {labels: {app: greeter}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: c
        image: none
        command: [sh, -c, "cd /tmp; echo {{ .Values.greeting }} > index.html; exec busybox httpd -f -p 8080"]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: greeter}
spec:
  selector: {app: greeter}
  ports: [{port: 80, targetPort: 8080}]
{{- if eq .Values.greeting "hello" }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: only-with-hello}
{{- end }}
