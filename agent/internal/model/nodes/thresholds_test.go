package nodes

import (
	"testing"

	"github.com/picketd/picket/agent/internal/model/hostinfo"
)

func TestConfiguredThresholds(t *testing.T) {
	const tebibyte = 1 << 40
	// 8 % of the disk is free, and 50 MiB of memory.
	host := hostinfo.Supplies{Nodefs: hostinfo.Supply{Total: 100 * tebibyte, Free: 8 * tebibyte}, Memory: hostinfo.Supply{Total: 1 << 30, Free: 50 << 20}}
	for value, want := range map[string]bool{"5%": false, "8.5%": true, "20Gi": false, "9Ti": true, "0": false, "0%": false, "100%": false} {
		thresholds, err := ParseThresholds(map[string]string{"nodefs.available": value})
		if err != nil {
			t.Fatalf("%s: %v", value, err)
		}
		if short, why := thresholds.Check(host); short[DiskPressure] != want || !short[memoryPressure] {
			t.Errorf("%s: pressures %v (%s); want disk pressure %t, and memory pressure by the default threshold", value, short, why, want)
		}
	}
}
