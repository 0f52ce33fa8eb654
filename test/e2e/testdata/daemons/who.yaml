# A daemon on the pod network. Its only metric has the names of its host and of its client.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: who}
spec:
  selector: {matchLabels: {app: who}}
  template:
    metadata:
      labels: {app: who}
      annotations: {prometheus.io/scrape: "true"}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: who
        image: who:1
        command: [sh, -ec]
        args:
        - |
          mkdir -p /www/cgi-bin
          cat >/www/cgi-bin/who <<'END'
          #!/bin/sh
          printf 'Content-Type: text/plain\r\n\r\nwho{self="%s",client="%s"} 1\n' "$NODE" "$REMOTE_ADDR"
          END
          chmod +x /www/cgi-bin/who
          exec httpd -f -p 0.0.0.0:8080 -h /www
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        ports: [{name: http, containerPort: 8080, hostPort: 8080}]
