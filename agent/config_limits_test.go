package agent

import (
	"testing"
	"time"

	"github.com/picketd/picket/runtime"
)

func TestLimitsReachTheRuntime(t *testing.T) {
	c := DefaultConfig()
	c.Runtime.ContainerLogMaxSize, c.Runtime.ContainerLogMaxFiles, c.Runtime.PodMTU = "100Mi", 3, 1400
	c.Runtime.ImageGCHighThresholdPercent, c.Runtime.ImageUploadRate = 95, "50M"
	got := c.runtimeConfig(nil)
	policy := runtime.ImageGCPolicy{HighPercent: 95, LowPercent: 80, MinAge: 2 * time.Minute}
	if got.LogMaxBytes != 100<<20 || got.LogMaxFiles != 3 || got.PodMTU != 1400 || got.ImageGC != policy {
		t.Errorf("the runtime gets %+v", got)
	}
	if rate := c.imageUploadRate(); rate != 50_000_000 {
		t.Errorf("images are sent at %d bytes per second", rate)
	}
}
