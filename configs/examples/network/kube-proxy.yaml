# Runs kube-proxy on every host, so that the addresses of Services work. See docs/kubernetes.md#use-services.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kube-proxy
  namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: kube-proxy
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:node-proxier # built in
subjects:
  - kind: ServiceAccount
    name: kube-proxy
    namespace: kube-system
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: kube-proxy
  namespace: kube-system
spec:
  selector:
    matchLabels: {app: kube-proxy}
  template:
    metadata:
      labels: {app: kube-proxy}
    spec:
      serviceAccountName: kube-proxy
      hostNetwork: true
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 10 # a critical pod gets no more when its host shuts down
      tolerations:
        - operator: Exists
      containers:
        - name: kube-proxy
          image: kube-proxy:v1.34.3 # add the registry from which you get Kubernetes' images
          # kube-proxy needs no kubeconfig: it finds the pod API of its host, as other pods do.
          command:
            - kube-proxy
            - --hostname-override=$(HOST)
            - --conntrack-max-per-core=0 # keeps the host's connection tracking limit
          env:
            - name: HOST
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
          # The probe fails if kube-proxy cannot write its rules, and picket status then reports the pod.
          readinessProbe:
            httpGet: {path: /livez, port: 10256}
            periodSeconds: 5
          securityContext:
            privileged: true
          volumeMounts:
            - {name: iptables-lock, mountPath: /run/xtables.lock}
      volumes:
        - name: iptables-lock
          hostPath:
            path: /run/xtables.lock
            type: FileOrCreate
