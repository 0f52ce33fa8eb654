# Runs only on hosts with the label disktype=ssd, and tolerates the taint that reserves a host for storage. To try both:
#   picket label node HOST disktype=ssd
#   picket taint node HOST dedicated=storage:NoExecute
apiVersion: v1
kind: ConfigMap
metadata:
  name: disk-report
data:
  interval: "30"
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: disk-report
  labels:
    app: disk-report
spec:
  selector:
    matchLabels:
      app: disk-report
  template:
    metadata:
      labels:
        app: disk-report
    spec:
      nodeSelector:
        disktype: ssd
      tolerations:
        - key: dedicated
          operator: Equal
          value: storage
      hostNetwork: true
      containers:
        - name: report
          image: busybox
          command: ["/bin/sh", "-c"]
          args:
            - |
              trap 'exit 0' TERM
              while true; do
                df -h /host | tail -n 1
                sleep "$INTERVAL" & wait $!
              done
          env:
            - name: INTERVAL
              valueFrom:
                configMapKeyRef:
                  name: disk-report
                  key: interval
          volumeMounts:
            - name: root
              mountPath: /host
              readOnly: true
      volumes:
        - name: root
          hostPath:
            path: /
