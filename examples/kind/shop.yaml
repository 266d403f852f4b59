# The application of `make kind`, which puts the tag of its build in place of VERSION.
# web and guest are clients of db. The policy lets only web in.
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db-only-from-web, namespace: shop}
spec:
  podSelector:
    matchLabels: {app: db}
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: web}
      ports:
        - port: 8080
---
apiVersion: v1
kind: Service
metadata: {name: db, namespace: shop}
spec:
  selector: {app: db}
  ports:
    - {port: 80, targetPort: 8080}
---
# The pods use the Python of weave-net's image, so the nodes pull nothing.
apiVersion: v1
kind: ConfigMap
metadata: {name: programs, namespace: shop}
data:
  serve: |
    #!/usr/bin/env python3
    import http.server, os

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(f"db on {os.environ['NODE']} greets {self.client_address[0]}".encode())

    http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()
  get: |
    #!/usr/bin/env python3
    import os, sys, urllib.request

    if len(sys.argv) != 2:
        sys.exit("Usage: get HOST[:PORT]")
    print(f"Calling {sys.argv[1]} from {os.environ['NODE']}")
    try:
        print(urllib.request.urlopen(f"http://{sys.argv[1]}", timeout=3).read().decode())
    except OSError as error:
        sys.exit(f"No answer: {getattr(error, 'reason', error)}")
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db, namespace: shop}
spec:
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: db
          image: docker.io/library/weave-net:VERSION
          imagePullPolicy: Never
          command: [serve]
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2}
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          volumeMounts: [{name: programs, mountPath: /usr/local/sbin}]
      volumes: [{name: programs, configMap: {name: programs, defaultMode: 0555}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: db}
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: docker.io/library/weave-net:VERSION
          imagePullPolicy: Never
          command: [sleep, infinity]
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          volumeMounts: [{name: programs, mountPath: /usr/local/sbin}]
      volumes: [{name: programs, configMap: {name: programs, defaultMode: 0555}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: guest, namespace: shop}
spec:
  selector:
    matchLabels: {app: guest}
  template:
    metadata:
      labels: {app: guest}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: guest
          image: docker.io/library/weave-net:VERSION
          imagePullPolicy: Never
          command: [sleep, infinity]
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          volumeMounts: [{name: programs, mountPath: /usr/local/sbin}]
      volumes: [{name: programs, configMap: {name: programs, defaultMode: 0555}}]
