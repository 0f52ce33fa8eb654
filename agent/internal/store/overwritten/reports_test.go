package overwritten

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/cluster"
)

// More reports than fit are counted, also after a restart. One object with many reports hides no other object.
func TestReportsAreBounded(t *testing.T) {
	db, _, err := cluster.OpenDB(filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	now := time.Now()
	store, err := cluster.OpenStore(db, "host-01", time.Now)
	if err != nil {
		t.Fatal(err)
	}
	announced := 0
	open := func() *Reports {
		r, err := Open(db, store, func(string, string) { announced++ }, now)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	r, all := open(), maxReports+10
	for i := range all {
		name := "busy"
		if i == 100 {
			name = "quiet"
		}
		lost := cluster.Object{Key: "ConfigMap/default/" + name, Origin: "host-01", Author: fmt.Sprint("user-", i)}
		r.Add(WholeVersion(cluster.Object{Origin: "host-02"}, lost, lost), now)
	}
	if err := r.Save(); err != nil || announced != all {
		t.Fatalf("%d events: %v", announced, err)
	}
	message := open().Message()
	count := fmt.Sprintf("%d more of %d lost writes", all-strings.Count(message, "\n"), all)
	if message != r.Message() || len(message) > maxMessage+300 || !strings.Contains(message, count) || !strings.Contains(message, "default/quiet") {
		t.Errorf("after a restart the message is %q", message)
	}
	if announced != all+maxReports {
		t.Errorf("a restart recorded %d events", announced-all)
	}
	now = now.Add(events.TTL)
	if message := open().Message(); message != "" {
		t.Errorf("after an hour the message is %q", message)
	}
}
