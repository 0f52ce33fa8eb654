package trust

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// withGuardedPlainHost runs three doors and the plain host host-04, with their APIs.
func withGuardedPlainHost(t *testing.T, test func(t *testing.T, f *agenttest.Fleet, root *agenttest.Caller)) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.Add("host-04", false)
		f.Within(time.Minute, "all are ready", f.AllReady)
		time.Sleep(10 * time.Second)
		defer f.Net.Heal() // so that connections can be closed
		test(t, f, f.Caller(pki.User{Name: "root", Role: pki.Admin}))
	})
}

// withdraws revokes a user or deletes a Node. It returns the warnings, and the causes in the response as type:host.
func withdraws(p *agenttest.Caller, h *agenttest.FleetHost, method, path string) (warnings string, causes []string) {
	p.F.T.Helper()
	res := p.Opens(h, method, path)
	defer res.Body.Close()
	var status metav1.Status
	if err := json.NewDecoder(res.Body).Decode(&status); err != nil || res.StatusCode != http.StatusOK || status.Details == nil {
		p.F.T.Fatalf("%s %s: %+v, %v", method, path, status, err)
	}
	for _, c := range status.Details.Causes {
		causes = append(causes, fmt.Sprintf("%s:%s", c.Type, c.Field))
	}
	return strings.Join(res.Header.Values("Warning"), "\n"), causes
}

// asDoor returns a caller that forwards the requests of an admin, as the door with that certificate does.
func asDoor(f *agenttest.Fleet, cert tls.Certificate) *agenttest.Caller {
	p := f.CallerWith(cert)
	p.Header = http.Header{"X-Picket-User": {"root"}, "X-Picket-Group": {string(pki.Admin)}}
	return p
}

func certificate(p *agenttest.Caller) tls.Certificate {
	return p.HTTP.Transport.(*http.Transport).TLSClientConfig.Certificates[0]
}

func isRefusedBy(p *agenttest.Caller, hosts ...*agenttest.FleetHost) bool {
	return !slices.ContainsFunc(hosts, func(h *agenttest.FleetHost) bool {
		code, _ := asks(p, h, http.MethodGet, pathNodes)
		return code != http.StatusUnauthorized && code != http.StatusForbidden
	})
}

// restartAlone restarts a host while it reaches no other, so that it knows only what it has saved.
func restartAlone(h *agenttest.FleetHost) {
	others := slices.DeleteFunc(agenttest.NamesOf(h.Fleet.Hosts), func(name string) bool { return name == h.Config.Node.Name })
	h.Fleet.Net.Partition([]string{h.Config.Node.Name, "laptop"}, others)
	h.Kill()
	h.Boot()
}

func TestRevocationOnHostsThatCannotSave(t *testing.T) {
	withGuardedPlainHost(t, func(t *testing.T, f *agenttest.Fleet, root *agenttest.Caller) {
		door, plain, ana := f.Hosts[1], f.Hosts[3], f.Caller(pki.User{Name: "ana", Role: pki.Admin})
		atDoor, atPlain := watches(ana, door), watches(ana, plain)
		repair := door.RejectStateWrites()
		plain.RejectStateWrites()
		warnings, causes := withdraws(root, f.Hosts[0], http.MethodPost, pathRevocations+"/user/ana")
		if !isRefusedBy(ana, f.Hosts...) {
			t.Fatal("a host accepts the revoked certificate")
		}
		if !slices.Equal(causes, []string{"NotSaved:"}) || !strings.Contains(warnings, "in effect on host-02, host-04, but could not be saved") {
			t.Errorf("causes %q, warnings %s", causes, warnings)
		}
		f.Within(2*time.Second, "the watches end", func() bool { return isOver(atDoor)() && isOver(atPlain)() })

		plain.Kill()
		plain.Boot()
		plain.RejectStateWrites()
		if !isRefusedBy(ana, plain) {
			t.Error("after a restart, a host that still cannot save accepts the certificate")
		}

		repair()
		time.Sleep(5 * time.Second)
		restartAlone(door)
		if !isRefusedBy(f.CallerWith(certificate(ana)), door) {
			t.Error("the revocation was not saved after the repair")
		}
	})
}

// A host that cannot save lacks more objects than fit into one message. That does not keep a revocation from it.
func TestRevocationOvertakesObjectsThatCannotBeSaved(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, full := f.Hosts[0], f.Hosts[1]
		root, ana := f.Caller(pki.User{Name: "root", Role: pki.Admin}), f.Caller(pki.User{Name: "ana", Role: pki.Admin})
		full.Kill()
		for i := range 30 {
			one.Apply(fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: c%d}, data: {a: %s}}", i, strings.Repeat("x", 50<<10)))
		}
		withdraws(root, one, http.MethodPost, pathRevocations+"/user/ana")
		time.Sleep(time.Minute) // until no push is under way
		f.Net.Partition([]string{"host-01"}, []string{"host-02"})
		full.Boot()
		full.RejectStateWrites()
		f.Net.Heal()
		if !isRefusedBy(ana, full) {
			t.Error("its first answer accepts the revoked certificate")
		}
	})
}

func TestRevocationThroughADoorThatCannotSave(t *testing.T) {
	for hosts, want := range map[int]string{1: "NotDurable:", 3: "NotSaved:"} {
		agenttest.WithFleet(t, hosts, func(t *testing.T, f *agenttest.Fleet) {
			root, ana := f.Caller(pki.User{Name: "root", Role: pki.Admin}), f.Caller(pki.User{Name: "ana", Role: pki.Admin})
			f.Hosts[0].RejectStateWrites()
			warnings, causes := withdraws(root, f.Hosts[0], http.MethodPost, pathRevocations+"/serial/"+pki.Serial(ana.Cert))
			if !slices.Equal(causes, []string{want}) || !strings.Contains(warnings, "in effect on host-01, but") || !isRefusedBy(ana, f.Hosts...) {
				t.Errorf("%d hosts: causes %q, warnings %s", hosts, causes, warnings)
			}
		})
	}
}

func TestDeletionOnHostsThatCannotSave(t *testing.T) {
	withGuardedPlainHost(t, func(t *testing.T, f *agenttest.Fleet, root *agenttest.Caller) {
		one, two, deleted, plain := f.Hosts[0], f.Hosts[1], f.Hosts[2], f.Hosts[3]
		if err := one.ChangeNodeOf("host-03", func(n *corev1.Node) { n.Labels["zone"] = "a" }); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		old := asDoor(f, deleted.Loop.Fleet.Identity().Certificate)
		watch := watches(old, plain)
		repair := one.RejectStateWrites()
		plain.RejectStateWrites()
		warnings, _ := withdraws(root, one, http.MethodDelete, pathNodes+"/host-03")
		if !isRefusedBy(old, one, two, plain) {
			t.Fatal("a host accepts the certificate of the deleted host")
		}
		if !strings.Contains(warnings, "the deletion of host-03 is in effect on host-01, host-04, but could not be saved") {
			t.Errorf("warnings: %s", warnings)
		}
		f.Within(2*time.Second, "the watch ends", isOver(watch))
		repair()
		time.Sleep(5 * time.Second)
		restartAlone(one)
		if labels, _ := one.Loop.Store.Get("Node//host-03"); !labels.Deleted || !isRefusedBy(asDoor(f, certificate(old)), one) {
			t.Errorf("the deletion was not saved after the repair; its labels are deleted: %t", labels.Deleted)
		}
	})
}

// A door gets the certificate of a plain host while no host can save, not even that door.
func TestReplacedCertificateOnHostsThatCannotSave(t *testing.T) {
	withGuardedPlainHost(t, func(t *testing.T, f *agenttest.Fleet, _ *agenttest.Caller) {
		one, demoted, plain := f.Hosts[0], f.Hosts[2], f.Hosts[3]
		old := asDoor(f, demoted.Loop.Fleet.Identity().Certificate)
		watch := watches(old, one)
		for _, h := range f.Hosts {
			h.RejectStateWrites()
		}
		demoted.Certify(false)
		f.Within(time.Minute, "the old certificate is refused", func() bool { return isRefusedBy(old, one, plain) })
		f.Within(2*time.Second, "the watch ends", isOver(watch))
		if one.Loop.Fleet.IsDoor("host-03") || demoted.Loop.Fleet.BumpEntry() == nil {
			t.Error("it still counts as a door, or an entry counts as saved")
		}
	})
}

func TestUnconfirmedHostsAreListed(t *testing.T) {
	withGuardedPlainHost(t, func(t *testing.T, f *agenttest.Fleet, root *agenttest.Caller) {
		one := f.Hosts[0]
		if warnings, causes := withdraws(root, one, http.MethodPost, pathRevocations+"/user/ana"); warnings != "" || causes != nil {
			t.Errorf("in a healthy fleet: causes %q, warnings %s", causes, warnings)
		}
		f.Net.Partition([]string{"host-01", "host-02", "laptop"}, []string{"host-03", "host-04"})
		warnings, causes := withdraws(root, one, http.MethodPost, pathRevocations+"/user/bob")
		if !slices.Equal(causes, []string{"NotConfirmed:host-03", "NotConfirmed:host-04"}) || !strings.Contains(warnings, "door host-03 has not confirmed the revocation") ||
			!strings.Contains(warnings, "plain host host-04") || !strings.Contains(warnings, "picket delete node host-03") {
			t.Errorf("causes %q, warnings %s", causes, warnings)
		}
		if warnings, _ := withdraws(root, one, http.MethodDelete, pathNodes+"/host-04?dryRun=All"); warnings != "" {
			t.Errorf("a dry run warns: %s", warnings)
		}
		if warnings, _ := withdraws(root, one, http.MethodDelete, pathNodes+"/host-04"); !strings.Contains(warnings, "door host-03 has not confirmed the deletion of host-04") {
			t.Errorf("warnings: %s", warnings)
		}
		if warnings, _ := withdraws(root, one, http.MethodDelete, pathNodes+"/host-03"); warnings != "" {
			t.Errorf("all remaining hosts have confirmed: %s", warnings)
		}
	})
}
