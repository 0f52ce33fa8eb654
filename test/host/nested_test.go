//go:build realhost

package host

import (
	"strings"
	"testing"
)

const nestedMounts = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: nested}
spec:
  selector: {matchLabels: {app: nested}}
  template:
    metadata: {labels: {app: nested}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 0
      containers:
      - name: main
        image: busybox:1
        command: [sleep, 1d]
        volumeMounts:
        - {name: outer, mountPath: /app}
        - {name: inner, mountPath: /app/dir/inner}
        - {name: inner, mountPath: /app/covered, subPath: key}
        - {name: disk, mountPath: /app/dir/inner/disk, subPath: one/two}
        - {name: socket, mountPath: /host/containerd.sock}
      - name: other
        image: busybox:1
        command: [sleep, 1d]
        volumeMounts: [{name: outer, mountPath: /app}, {name: outer, mountPath: /sub, subPath: dir}, {name: disk, mountPath: /disk}]
      volumes:
      - name: outer
        configMap: {name: outer, optional: true, items: [{key: a, path: covered}, {key: a, path: dir/a}, {key: b, path: dir/b}]}
      - {name: inner, secret: {secretName: inner}}
      - {name: disk, emptyDir: {}}
      - {name: socket, hostPath: {path: /run/host-containerd/containerd.sock}}
      - {name: unused, secret: {secretName: absent}}
`

func TestRealNestedMounts(t *testing.T) {
	if !inMachine(t) {
		return
	}
	h := newRealHost(t)
	h.start()
	kubectl := h.kubectl()
	kubectl.Run("", "create", "configmap", "outer", "--from-literal=a=old,", "--from-literal=b=b,")
	kubectl.Run("", "create", "secret", "generic", "inner", "--from-literal=key=inner,")
	kubectl.Run(nestedMounts, "apply", "-f", "-")
	kubectl.Run("", "rollout", "status", "ds/nested", "--timeout=60s")
	expect := func(container, script, want string) {
		t.Helper()
		h.eventually(script+" prints "+want, func() bool {
			return strings.TrimSpace(kubectl.Run("", "exec", "ds/nested", "-c", container, "--", "sh", "-c", script+" || true")) == want
		})
	}
	const read = "cd /app; cat covered dir/a dir/inner/key; echo dir/* $(stat -c %F /host/containerd.sock)"
	expect("main", read, "inner,old,inner,dir/a dir/b dir/inner socket")
	expect("other", "cat /app/covered /sub/a; stat -c %a /disk/one", "old,old,777")

	kubectl.Run("", "patch", "configmap", "outer", "--patch", `{"data": {"a": "new,", "b": null}}`)
	expect("main", read, "inner,new,inner,dir/a dir/inner socket")
	expect("other", "cat /app/covered", "new,")
}
