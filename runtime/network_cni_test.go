//go:build realhost

package runtime_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/runtime"
)

// Pods wait at each step of a DaemonSet's installation of a network, and nothing is created for them meanwhile.
func TestPodsWaitForTheCNI(t *testing.T) {
	if !inside(t) {
		return
	}
	h := newNetHost(t)
	h.usePlugins()
	valid, dir, p := string(must(os.ReadFile(h.config.CNIConf))), filepath.Join(t.TempDir(), "net.d"), aPod()
	h.config.CNIConf = dir
	h.reopen()
	write := func(content string) func() error {
		return func() error { return os.WriteFile(filepath.Join(dir, "10-mine.conflist"), []byte(content), 0o600) }
	}
	for _, step := range []struct {
		do   func() error
		want string
	}{
		{func() error { return nil }, "no such file"},
		{func() error { return os.Mkdir(dir, 0o700) }, "has no *.conflist"},
		{write(""), "10-mine.conflist"},
		{write(valid[:len(valid)/2]), "10-mine.conflist"},
		{write(strings.Replace(valid, `"type": "bridge"`, `"type": "later"`, 1)), "CNI plugin later is not in runtime.cniBin"},
	} {
		if err := step.do(); err != nil {
			t.Fatal(err)
		}
		_, err := h.SetUpPod(t.Context(), p)
		if !errors.Is(err, runtime.ErrNetworkNotReady) || !strings.Contains(fmt.Sprint(h.NetworkNotReady()), step.want) {
			t.Errorf("want %q, got %v", step.want, err)
		}
	}
	if uids, err := h.PodUIDs(t.Context()); len(uids) != 0 || err != nil {
		t.Errorf("created %v, %v", uids, err)
	}
	onHost := aPod()
	onHost.UID, onHost.HostNetwork = "on-host", true
	if _, err := h.SetUpPod(t.Context(), onHost); err != nil {
		t.Fatal(err)
	}
	h.tearDown(onHost.UID)
	if err := errors.Join(write(valid)(), h.NetworkNotReady()); err != nil {
		t.Fatal(err)
	}
	h.setUp(p)
	h.tearDown(p.UID)
}

// A plugin takes over the host's range, which the built-in bridge has had.
func TestBridgeYieldsItsRangeToTheCNI(t *testing.T) {
	if !inside(t) {
		return
	}
	h, onBridge, onPlugin := newRangeHost(t), aPod(), aPod()
	h.setRanges("10.244.1.0/24", "10.244.0.0/16")
	h.expectAddresses(onBridge, "10.244.1.2")
	dir := t.TempDir()
	h.config.CNIConf = filepath.Join(dir, "mine.conflist")
	conf := fmt.Sprintf(`{"cniVersion": "1.0.0", "name": "mine", "plugins": [{"type": "bridge", "bridge": "cni0", "isGateway": true,
  "ipam": {"type": "host-local", "subnet": "10.244.1.0/24", "rangeStart": "10.244.1.9", "dataDir": %q}}]}`, dir)
	if err := os.WriteFile(h.config.CNIConf, []byte(conf), 0o600); err != nil {
		t.Fatal(err)
	}
	h.reopen()
	h.expectAddresses(onPlugin, "10.244.1.9")
	h.awaitRefusal("still on the bridge (" + onBridge.Namespace + "/" + onBridge.Name + ")")
	h.tearDown(onBridge.UID)
	h.awaitBridge("")
	h.awaitRefusal("")
	serve(t, h.path(onPlugin.UID, "net"), ":80", "web")
	in(t, ownNetwork, func() error { return expect("10.244.1.9:80", "web") })
	h.tearDown(onPlugin.UID)
	h.expectCleanUninstall()
}
