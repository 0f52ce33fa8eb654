package agent

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/backup"
	"github.com/picketd/picket/agent/internal/model/objects"
)

// The plain hosts survive the loss of all doors, and know the names and versions of Secrets whose content nobody has.
func TestRestoreOfSecretsWhoseContentIsLost(t *testing.T) {
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		doors := f.hosts[:2]
		one := doors[0]
		one.apply(loginOf)
		one.apply(otherLogin)
		time.Sleep(time.Minute)
		file := one.backup()
		one.apply(strings.Replace(otherLogin, "abracadabra", "changed-later", 1))
		time.Sleep(time.Minute)
		for _, h := range doors {
			h.kill()
			h.wipe()
		}
		for _, h := range doors {
			h.boot()
		}
		f.within(time.Minute, "all hosts are ready", f.allReady)
		time.Sleep(time.Minute)
		hasPassword := func(name, want string) func() bool {
			return func() bool {
				o, ok := doors[1].loop.Cache.Get(objects.ResourceSecrets, "default", name)
				return ok && string(o.(*corev1.Secret).Data["password"]) == want
			}
		}

		outcomes, refused := one.restore(file.Objects, backup.Options{})
		if outcomes[backup.Refused] != 1 || !strings.Contains(refused, "secret/default/other") || !strings.Contains(refused, "--replace") {
			t.Errorf("only the Secret that changed after the backup is to be refused: %v: %s", outcomes, refused)
		}
		f.within(time.Minute, "the unchanged Secret is on the other door", hasPassword("login", loginValue))
		if _, refused := one.restore(file.Objects, backup.Options{Replace: true}); refused != "" {
			t.Error(refused)
		}
		f.within(time.Minute, "the changed Secret is as in the backup", hasPassword("other", "abracadabra"))
	})
}
