# Runs one pod on every host. This is an ordinary Kubernetes manifest, without picket-specific settings.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: hello
  labels:
    app: hello
spec:
  selector:
    matchLabels:
      app: hello
  template:
    metadata:
      labels:
        app: hello
    spec:
      containers:
        - name: hello
          image: busybox
          command: ["/bin/sh", "-c"]
          args:
            - |
              trap 'exit 0' TERM
              while true; do
                echo "Hello from $(NODE_NAME)"
                sleep 10 & wait $!
              done
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
          resources:
            limits:
              memory: 32Mi
