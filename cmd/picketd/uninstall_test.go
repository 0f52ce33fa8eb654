package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/agent"
)

func TestUninstall(t *testing.T) {
	const good = "node: {name: host-01}\ndataDir: /data/picket\ncluster: {join: ['10.0.0.1:9745']}\n" // without its certificate
	manifests := t.TempDir()
	secret := filepath.Join(manifests, "login.yaml")
	if err := os.WriteFile(secret, []byte("apiVersion: v1\nkind: Secret\nmetadata: {name: login}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, config, stdin string
		args                []string
		fails               error

		removes bool
		code    int
		says    string
	}{
		{name: "no answer", config: good, code: 1, says: "nothing was removed: answer yes, or add --yes"},
		{name: "another answer", config: good, stdin: "no\n", code: 1, says: "nothing was removed"},
		{name: "the answer", config: good, stdin: "yes\n", removes: true, says: "picket delete node host-01"},
		{name: "not asked", config: good, args: []string{"--yes"}, removes: true, says: "/data/picket with its Secrets"},
		{name: "what stays", config: good, args: []string{"--yes"}, removes: true, says: "also that in /data/picket/image-volumes"},
		{name: "containerd's Secrets", config: good, args: []string{"--yes"}, removes: true, says: "unused pages of containerd's meta.db"},
		{name: "a file's Secrets", config: good + "manifests: " + manifests, args: []string{"--yes"}, removes: true, says: "Secrets remain in " + secret},
		{name: "picketd runs", config: good, args: []string{"--yes"}, fails: agent.ErrInUse, removes: true, code: 1, says: "systemctl disable --now picketd"},
		{name: "half of it", config: good, args: []string{"--yes"}, fails: errors.New("containerd does not answer"), removes: true, code: 1, says: "containerd does not answer; run the command again to continue"},
		{name: "where is it?", config: "dataDir: data\n", args: []string{"--yes"}, code: 1, says: "dataDir: "},
	} {
		t.Run(c.name, func(t *testing.T) {
			var out output
			removed := ""
			code := run(append([]string{"uninstall", "--config", write(t, c.config)}, c.args...), process{
				stdin: strings.NewReader(c.stdin), stdout: &out, stderr: &out,
				uninstall: func(_ context.Context, cfg agent.Config) error { removed = cfg.DataDir; return c.fails },
			})
			if code != c.code || (removed == "/data/picket") != c.removes || !strings.Contains(out.String(), c.says) {
				t.Errorf("exit code %d, removed %q, said:\n%s", code, removed, out.String())
			}
		})
	}
}
