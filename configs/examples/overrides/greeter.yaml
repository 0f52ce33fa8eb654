# One DaemonSet for hosts that differ: see docs/overrides.md. Each pod logs its host's rack, its greeting and its memory limit.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: greeter
spec:
  selector:
    matchLabels:
      app: greeter
  template:
    metadata:
      labels:
        app: greeter
      annotations:
        picket.io/from-node: rack
        picket.io/overrides: |
          - nodes: role=db
            spec:
              containers:
                - name: greeter
                  env:
                    - {name: GREETING, value: Hello from a database host}
                  resources:
                    limits: {memory: 64Mi}
    spec:
      containers:
        - name: greeter
          image: busybox
          command: ["/bin/sh", "-c"]
          args:
            - |
              trap 'exit 0' TERM
              echo "$GREETING: rack=$RACK memory=${MEMORY}Mi"
              while true; do sleep 3600 & wait $!; done
          env:
            - {name: GREETING, value: Hello}
            - name: RACK
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['rack']"}
            - name: MEMORY
              valueFrom:
                resourceFieldRef: {resource: limits.memory, divisor: 1Mi}
          resources:
            limits: {memory: 32Mi}
