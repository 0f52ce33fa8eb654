package imageshare

import "testing"

// A timer may go off, and a report may come, while the tracker closes.
func TestClosedTracker(t *testing.T) {
	var all tracker
	all.handleReport("a", &report{Image: "app"})
	all.close()
	all.expireImage("app")
	if all.handleReport("a", &report{Image: "app"}) || len(all.images) != 0 {
		t.Error("it takes reports")
	}
}
