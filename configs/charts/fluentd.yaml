# Without this variable, the Fluentd of every host watches all pods of the fleet.
env:
  - name: K8S_NODE_NAME
    valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
# picket check suggests this file without: K8S_NODE_NAME
