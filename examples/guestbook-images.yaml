# A guestbook from public images: a Redis leader, two followers, and a front end. It needs a pod network.
apiVersion: apps/v1
kind: Deployment
metadata: {name: redis-leader}
spec:
  selector:
    matchLabels: {app: redis, role: leader}
  template:
    metadata:
      labels: {app: redis, role: leader}
    spec:
      containers:
        - name: leader
          image: redis:7
          args: [redis-server, --protected-mode, "no", --repl-diskless-sync-delay, "0"]
          ports: [{containerPort: 6379}]
          readinessProbe:
            tcpSocket: {port: 6379}
            periodSeconds: 1
---
apiVersion: v1
kind: Service
metadata: {name: redis-leader}
spec:
  selector: {app: redis, role: leader}
  ports: [{port: 6379}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: redis-follower}
spec:
  replicas: 2
  selector:
    matchLabels: {app: redis, role: follower}
  template:
    metadata:
      labels: {app: redis, role: follower}
    spec:
      containers:
        - name: follower
          image: redis:7
          args: [redis-server, --protected-mode, "no", --replicaof, redis-leader, "6379"]
          ports: [{containerPort: 6379}]
          readinessProbe:
            exec: {command: [sh, -c, "redis-cli role | grep -x connected"]}
            periodSeconds: 1
---
apiVersion: v1
kind: Service
metadata: {name: redis-follower}
spec:
  selector: {app: redis, role: follower}
  ports: [{port: 6379}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: frontend}
spec:
  replicas: 2
  selector:
    matchLabels: {app: frontend}
  template:
    metadata:
      labels: {app: frontend}
    spec:
      # The program does not handle SIGTERM.
      terminationGracePeriodSeconds: 2
      containers:
        - name: page
          image: python:3-slim
          command:
            - python3
            - -c
            - |
                import html, http.server, socket, urllib.parse

                FORM = '<!doctype html><title>Guestbook</title><form method="post"><input name="message"> <button>Sign</button></form>'

                def ask(host, *words):
                    with socket.create_connection((host, 6379), 5) as link, link.makefile("rb") as answer:
                        link.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words))
                        head = answer.readline()
                        return answer.read(max(0, int(head[1:]))) if head.startswith(b"$") else b""

                class Handler(http.server.BaseHTTPRequestHandler):
                    def do_GET(self, host="redis-follower"):
                        entries = ask(host, b"GETRANGE", b"entries", b"-65536", b"-1").decode(errors="replace")
                        self.send_response(200)
                        self.send_header("Content-Type", "text/html; charset=utf-8")
                        self.end_headers()
                        self.wfile.write(f"{FORM}<pre>{html.escape(entries)}</pre>".encode())

                    def do_POST(self):
                        form = self.rfile.read(max(0, min(int(self.headers.get("Content-Length", 0)), 4096)))
                        for message in urllib.parse.parse_qs(form.decode(errors="replace")).get("message", []):
                            ask("redis-leader", b"APPEND", b"entries", f"{message}\n".encode())
                        # A follower may not have it yet.
                        self.do_GET("redis-leader")

                http.server.ThreadingHTTPServer(("", 80), Handler).serve_forever()
          ports: [{containerPort: 80}]
          readinessProbe:
            tcpSocket: {port: 80}
            periodSeconds: 1
---
apiVersion: v1
kind: Service
metadata: {name: frontend}
spec:
  type: NodePort
  selector: {app: frontend}
  ports: [{port: 80, nodePort: 30082}]
