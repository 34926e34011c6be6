# A web server in the image that the steps push.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      containers:
        - name: web
          image: box:1
          command: [httpd, -f, -h, /www]
          ports:
            - {containerPort: 80}
          readinessProbe:
            httpGet: {port: 80}
            timeoutSeconds: 30
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: NodePort
  selector: {app: web}
  ports:
    - {port: 80, nodePort: 30080}
