//go:build realhost

package networks

import (
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// bootBefore reboots the subject, and raises the late links in order when its container runs. It returns that container.
func (f *fleet) bootBefore(late ...lab.Link) (container string) {
	f.T.Helper()
	former := f.awaitContainer("")
	f.Must(f.subject.Crash())
	for _, link := range late {
		f.subject.DelayLink(link)
	}
	f.Until("the witness misses the host", func() bool {
		return strings.Contains(f.Run(f.witness, "", "get", "node", f.subject.Name, "--no-headers"), "NotReady")
	})
	f.Must(f.subject.Start(f.T.Context()))
	container = f.awaitContainer(former)
	for _, link := range late {
		time.Sleep(3 * time.Second)
		f.Must(f.subject.RaiseLink(link))
	}
	return container
}

// The order of the links that come before picketd makes no difference to it.
func TestRealLinksComeInEachOrder(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 0)
	for _, late := range [][]lab.Link{{lab.FleetLink}, {lab.Uplink}, {lab.Uplink, lab.FleetLink}, {lab.FleetLink, lab.Uplink}, {}} {
		container := f.bootBefore(late...)
		began := time.Now()
		f.awaitAddress(f.subject.Address)
		t.Logf("picketd, then %v: the fleet has the address after %s", late, since(began))
		f.keepsContainer(container)
		if given := f.Run(f.subject, "", "logs", "daemonset/reporter"); strings.TrimSpace(given) != f.subject.Address.String() {
			t.Errorf("picketd, then %v: the container has the host IP %q", late, given)
		}
	}
	f.awaitHealth()
}

// A host that remembers no address takes that of its uplink, which still answers after the fleet's link has come.
func TestRealGuessedAddressIsCorrected(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 0)
	former := f.awaitContainer("")
	f.Must(f.subject.Crash())
	f.Must(os.RemoveAll(filepath.Join(f.subject.DataDir(), "address.json")))
	f.subject.DelayLink(lab.FleetLink)
	f.Must(f.subject.Start(t.Context()))
	container := f.awaitContainer(former)
	f.awaitAddress(f.subject.UplinkAddress())
	f.Must(f.subject.RaiseLink(lab.FleetLink))
	began := time.Now()
	f.awaitAddress(f.subject.Address)
	t.Logf("the fleet has the address after %s", since(began))
	f.keepsContainer(container)
	f.awaitHealth()
}

// correctAdvertise restarts the subject with the address of its uplink. Its former address still answers.
func (f *fleet) correctAdvertise() {
	f.T.Helper()
	container, address := f.awaitContainer(""), f.subject.UplinkAddress()
	f.Must(f.subject.Configure(func(config map[string]any) {
		config["cluster.advertise"] = netip.AddrPortFrom(address, 9745).String()
		config["api.advertise"] = netip.AddrPortFrom(address, 9746).String()
	}))
	began := time.Now()
	f.Must(f.subject.Restart(f.T.Context()))
	f.awaitAddress(address)
	f.T.Logf("the fleet has the address after %s", since(began))
	f.keepsContainer(container)
	f.awaitHealth()
}

func TestRealCorrectedAdvertiseAndACopy(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 1)
	f.correctAdvertise()

	copied := f.Hosts[2]
	f.Must(f.subject.Stop())
	f.Must(os.MkdirAll(copied.DataDir(), 0o700))
	labtest.Exec(t, "cp", "-a", f.subject.PKIDir(), copied.Dir)
	labtest.Exec(t, "cp", "-a", filepath.Join(f.subject.DataDir(), "state.db"), filepath.Join(f.subject.DataDir(), "address.json"), copied.DataDir())
	f.Must(copied.Configure(func(config map[string]any) { config["node.name"] = f.subject.Name }))
	f.Boot(f.subject)
	began := time.Now()
	f.Must(copied.Start(t.Context()))
	f.Until("every host reports the copy", func() bool {
		time.Sleep(time.Second) // each poll starts programs
		return !slices.ContainsFunc(f.Hosts, func(h *lab.Host) bool {
			out, _ := f.Try(h, "", "status")
			return !strings.Contains(out, "two hosts are named "+f.subject.Name)
		})
	})
	t.Logf("every host reports the copy after %s", since(began))
	f.Must(f.callsAPIAt(f.subject.UplinkAddress()))
}
