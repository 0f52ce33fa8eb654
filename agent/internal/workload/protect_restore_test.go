package workload

import (
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/manifest/backup"
)

func TestABackupDuringASoakKeepsItsCanary(t *testing.T) {
	var file backup.File
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.install(agenttest.WebOf("busybox:1", ""))
		f.door.Apply(agenttest.WebOf("busybox:2", ""))
		f.door.After(30 * time.Second)
		file = f.door.Backup()
	})

	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.door.Restore(file.Objects, backup.Options{})
		f.door.After(10 * time.Second)
		f.expectOnly("busybox:2", "host-03")
		f.awaitImage("busybox:2")
	})
}
