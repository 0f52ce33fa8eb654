# Serves each host's metrics on its port 9100, without authentication. They include the states of systemd's units, and the files
# /var/lib/node_exporter/*.prom. See docs/logs-and-metrics.md.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: node-exporter
  namespace: kube-system
spec:
  selector:
    matchLabels:
      app: node-exporter
  template:
    metadata:
      labels:
        app: node-exporter
      annotations:
        prometheus.io/scrape: "true"
    spec:
      automountServiceAccountToken: false
      hostNetwork: true # for the metrics of the host's interfaces
      hostPID: true # for the list of the host's mounts
      tolerations:
        - operator: Exists
      securityContext:
        runAsUser: 65534
        runAsGroup: 65534
        appArmorProfile:
          type: Unconfined # on Ubuntu, the default profile denies D-Bus
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: node-exporter
          image: prom/node-exporter:v1.9.1
          args:
            - --path.rootfs=/host
            - --collector.systemd
            - --collector.textfile.directory=/textfile
          env:
            - name: DBUS_SYSTEM_BUS_ADDRESS # the collector systemd asks the host's D-Bus, which needs no root
              value: unix:path=/host/run/dbus/system_bus_socket
          ports:
            - name: metrics
              containerPort: 9100
          readinessProbe:
            httpGet:
              port: metrics
          resources:
            limits:
              memory: 180Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: root
              mountPath: /host
              mountPropagation: HostToContainer
              readOnly: true
            - name: textfile
              mountPath: /textfile
              readOnly: true
      volumes:
        - name: root
          hostPath:
            path: /
        - name: textfile
          hostPath:
            path: /var/lib/node_exporter
            type: DirectoryOrCreate
