package store

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest/backup"
)

// The plain hosts survive the loss of all doors, and know the names and versions of Secrets whose content nobody has.
func TestRestoreOfSecretsWhoseContentIsLost(t *testing.T) {
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		doors := f.Hosts[:2]
		one := doors[0]
		one.Apply(agenttest.LoginOf)
		one.Apply(agenttest.OtherLogin)
		time.Sleep(time.Minute)
		file := one.Backup()
		one.Apply(strings.Replace(agenttest.OtherLogin, "abracadabra", "changed-later", 1))
		time.Sleep(time.Minute)
		for _, h := range doors {
			h.Kill()
			h.Wipe()
		}
		for _, h := range doors {
			h.Boot()
		}
		f.Within(time.Minute, "all hosts are ready", f.AllReady)
		time.Sleep(time.Minute)
		hasPassword := func(name, want string) func() bool {
			return func() bool {
				o, ok := doors[1].Loop.Cache.Get(objects.ResourceSecrets, "default", name)
				return ok && string(o.(*corev1.Secret).Data["password"]) == want
			}
		}

		outcomes, refused := one.Restore(file.Objects, backup.Options{})
		if outcomes[backup.Refused] != 1 || !strings.Contains(refused, "secret/default/other") || !strings.Contains(refused, "--replace") {
			t.Errorf("only the Secret that changed after the backup is to be refused: %v: %s", outcomes, refused)
		}
		f.Within(time.Minute, "the unchanged Secret is on the other door", hasPassword("login", agenttest.LoginValue))
		if _, refused := one.Restore(file.Objects, backup.Options{Replace: true}); refused != "" {
			t.Error(refused)
		}
		f.Within(time.Minute, "the changed Secret is as in the backup", hasPassword("other", "abracadabra"))
	})
}
