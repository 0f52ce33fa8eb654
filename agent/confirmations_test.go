package agent

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// rejectStateWrites makes every write to the state file fail in the kernel, until repair is called or the agent ends. It replaces the
// file's descriptor by a read-only one.
func (h *testHost) rejectStateWrites() (repair func()) {
	h.t.Helper()
	must := func(err error) {
		h.t.Helper()
		if err != nil {
			h.t.Fatal(err)
		}
	}
	path := h.loop.Fleet.DB.Path()
	open, _ := filepath.Glob("/proc/self/fd/*")
	i := slices.IndexFunc(open, func(link string) bool { target, _ := os.Readlink(link); return target == path })
	if i < 0 {
		h.t.Fatalf("%s is not open", path)
	}
	fd, err := strconv.Atoi(filepath.Base(open[i]))
	must(err)
	reopen := func(flag int) {
		f, err := os.OpenFile(path, flag, 0)
		must(err)
		must(unix.Dup3(int(f.Fd()), fd, unix.O_CLOEXEC))
		must(f.Close())
	}
	h.quiet()
	must(unix.Flock(fd, unix.LOCK_UN)) // the memory map would keep the lock of the replaced descriptor
	reopen(os.O_RDONLY)
	return func() { reopen(os.O_RDWR) }
}

// withGuardedPlainHost runs three doors and the plain host host-04, with their APIs.
func withGuardedPlainHost(t *testing.T, test func(t *testing.T, f *testFleet, root *caller)) {
	withGuardedFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.add("host-04", false)
		f.within(time.Minute, "all are ready", f.allReady)
		time.Sleep(10 * time.Second)
		defer f.net.Heal() // so that connections can be closed
		test(t, f, f.caller(pki.User{Name: "root", Role: pki.Admin}))
	})
}

// withdraws revokes a user or deletes a Node. It returns the warnings, and the causes in the response as type:host.
func (p *caller) withdraws(h *fleetHost, method, path string) (warnings string, causes []string) {
	p.f.t.Helper()
	res := p.opens(h, method, path)
	defer res.Body.Close()
	var status metav1.Status
	if err := json.NewDecoder(res.Body).Decode(&status); err != nil || res.StatusCode != http.StatusOK || status.Details == nil {
		p.f.t.Fatalf("%s %s: %+v, %v", method, path, status, err)
	}
	for _, c := range status.Details.Causes {
		causes = append(causes, fmt.Sprintf("%s:%s", c.Type, c.Field))
	}
	return strings.Join(res.Header.Values("Warning"), "\n"), causes
}

// asDoor returns a caller that forwards the requests of an admin, as the door with that certificate does.
func (f *testFleet) asDoor(cert tls.Certificate) *caller {
	p := f.callerWith(cert)
	p.header = http.Header{"X-Picket-User": {"root"}, "X-Picket-Group": {string(pki.Admin)}}
	return p
}

func (p *caller) certificate() tls.Certificate {
	return p.http.Transport.(*http.Transport).TLSClientConfig.Certificates[0]
}

func (p *caller) isRefusedBy(hosts ...*fleetHost) bool {
	return !slices.ContainsFunc(hosts, func(h *fleetHost) bool {
		code, _ := p.asks(h, http.MethodGet, pathNodes)
		return code != http.StatusUnauthorized && code != http.StatusForbidden
	})
}

// restartAlone restarts a host while it reaches no other, so that it knows only what it has saved.
func (h *fleetHost) restartAlone() {
	others := slices.DeleteFunc(namesOf(h.f.hosts), func(name string) bool { return name == h.cfg.Node.Name })
	h.f.net.Partition([]string{h.cfg.Node.Name, "laptop"}, others)
	h.kill()
	h.boot()
}

func TestRevocationOnHostsThatCannotSave(t *testing.T) {
	withGuardedPlainHost(t, func(t *testing.T, f *testFleet, root *caller) {
		door, plain, ana := f.hosts[1], f.hosts[3], f.caller(pki.User{Name: "ana", Role: pki.Admin})
		atDoor, atPlain := ana.watches(door), ana.watches(plain)
		repair := door.rejectStateWrites()
		plain.rejectStateWrites()
		warnings, causes := root.withdraws(f.hosts[0], http.MethodPost, pathRevocations+"/user/ana")
		if !ana.isRefusedBy(f.hosts...) {
			t.Fatal("a host accepts the revoked certificate")
		}
		if !slices.Equal(causes, []string{"NotSaved:"}) || !strings.Contains(warnings, "in effect on host-02, host-04, but could not be saved") {
			t.Errorf("causes %q, warnings %s", causes, warnings)
		}
		f.within(2*time.Second, "the watches end", func() bool { return isOver(atDoor)() && isOver(atPlain)() })

		plain.kill()
		plain.boot()
		plain.rejectStateWrites()
		if !ana.isRefusedBy(plain) {
			t.Error("after a restart, a host that still cannot save accepts the certificate")
		}

		repair()
		time.Sleep(5 * time.Second)
		door.restartAlone()
		if !f.callerWith(ana.certificate()).isRefusedBy(door) {
			t.Error("the revocation was not saved after the repair")
		}
	})
}

// A host that cannot save lacks more objects than fit into one message. That does not keep a revocation from it.
func TestRevocationOvertakesObjectsThatCannotBeSaved(t *testing.T) {
	longtest.SkipIfShort(t)
	withGuardedFleet(t, 2, func(t *testing.T, f *testFleet) {
		one, full := f.hosts[0], f.hosts[1]
		root, ana := f.caller(pki.User{Name: "root", Role: pki.Admin}), f.caller(pki.User{Name: "ana", Role: pki.Admin})
		full.kill()
		for i := range 30 {
			one.apply(fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: c%d}, data: {a: %s}}", i, strings.Repeat("x", 50<<10)))
		}
		root.withdraws(one, http.MethodPost, pathRevocations+"/user/ana")
		time.Sleep(time.Minute) // until no push is under way
		f.net.Partition([]string{"host-01"}, []string{"host-02"})
		full.boot()
		full.rejectStateWrites()
		f.net.Heal()
		if !ana.isRefusedBy(full) {
			t.Error("its first answer accepts the revoked certificate")
		}
	})
}

func TestRevocationThroughADoorThatCannotSave(t *testing.T) {
	for hosts, want := range map[int]string{1: "NotDurable:", 3: "NotSaved:"} {
		withGuardedFleet(t, hosts, func(t *testing.T, f *testFleet) {
			root, ana := f.caller(pki.User{Name: "root", Role: pki.Admin}), f.caller(pki.User{Name: "ana", Role: pki.Admin})
			f.hosts[0].rejectStateWrites()
			warnings, causes := root.withdraws(f.hosts[0], http.MethodPost, pathRevocations+"/serial/"+pki.Serial(ana.cert))
			if !slices.Equal(causes, []string{want}) || !strings.Contains(warnings, "in effect on host-01, but") || !ana.isRefusedBy(f.hosts...) {
				t.Errorf("%d hosts: causes %q, warnings %s", hosts, causes, warnings)
			}
		})
	}
}

func TestDeletionOnHostsThatCannotSave(t *testing.T) {
	withGuardedPlainHost(t, func(t *testing.T, f *testFleet, root *caller) {
		one, two, deleted, plain := f.hosts[0], f.hosts[1], f.hosts[2], f.hosts[3]
		if err := one.changeNodeOf("host-03", func(n *corev1.Node) { n.Labels["zone"] = "a" }); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		old := f.asDoor(deleted.loop.Fleet.Identity().Certificate)
		watch := old.watches(plain)
		repair := one.rejectStateWrites()
		plain.rejectStateWrites()
		warnings, _ := root.withdraws(one, http.MethodDelete, pathNodes+"/host-03")
		if !old.isRefusedBy(one, two, plain) {
			t.Fatal("a host accepts the certificate of the deleted host")
		}
		if !strings.Contains(warnings, "the deletion of host-03 is in effect on host-01, host-04, but could not be saved") {
			t.Errorf("warnings: %s", warnings)
		}
		f.within(2*time.Second, "the watch ends", isOver(watch))
		repair()
		time.Sleep(5 * time.Second)
		one.restartAlone()
		if labels, _ := one.loop.Store.Get("Node//host-03"); !labels.Deleted || !f.asDoor(old.certificate()).isRefusedBy(one) {
			t.Errorf("the deletion was not saved after the repair; its labels are deleted: %t", labels.Deleted)
		}
	})
}

// A door gets the certificate of a plain host while no host can save, not even that door.
func TestReplacedCertificateOnHostsThatCannotSave(t *testing.T) {
	withGuardedPlainHost(t, func(t *testing.T, f *testFleet, _ *caller) {
		one, demoted, plain := f.hosts[0], f.hosts[2], f.hosts[3]
		old := f.asDoor(demoted.loop.Fleet.Identity().Certificate)
		watch := old.watches(one)
		for _, h := range f.hosts {
			h.rejectStateWrites()
		}
		demoted.certify(false)
		f.within(time.Minute, "the old certificate is refused", func() bool { return old.isRefusedBy(one, plain) })
		f.within(2*time.Second, "the watch ends", isOver(watch))
		if one.loop.Fleet.IsDoor("host-03") || demoted.loop.Fleet.BumpEntry() == nil {
			t.Error("it still counts as a door, or an entry counts as saved")
		}
	})
}

func TestUnconfirmedHostsAreListed(t *testing.T) {
	withGuardedPlainHost(t, func(t *testing.T, f *testFleet, root *caller) {
		one := f.hosts[0]
		if warnings, causes := root.withdraws(one, http.MethodPost, pathRevocations+"/user/ana"); warnings != "" || causes != nil {
			t.Errorf("in a healthy fleet: causes %q, warnings %s", causes, warnings)
		}
		f.net.Partition([]string{"host-01", "host-02", "laptop"}, []string{"host-03", "host-04"})
		warnings, causes := root.withdraws(one, http.MethodPost, pathRevocations+"/user/bob")
		if !slices.Equal(causes, []string{"NotConfirmed:host-03", "NotConfirmed:host-04"}) || !strings.Contains(warnings, "door host-03 has not confirmed the revocation") ||
			!strings.Contains(warnings, "plain host host-04") || !strings.Contains(warnings, "picket delete node host-03") {
			t.Errorf("causes %q, warnings %s", causes, warnings)
		}
		if warnings, _ := root.withdraws(one, http.MethodDelete, pathNodes+"/host-04?dryRun=All"); warnings != "" {
			t.Errorf("a dry run warns: %s", warnings)
		}
		if warnings, _ := root.withdraws(one, http.MethodDelete, pathNodes+"/host-04"); !strings.Contains(warnings, "door host-03 has not confirmed the deletion of host-04") {
			t.Errorf("warnings: %s", warnings)
		}
		if warnings, _ := root.withdraws(one, http.MethodDelete, pathNodes+"/host-03"); warnings != "" {
			t.Errorf("all remaining hosts have confirmed: %s", warnings)
		}
	})
}

// A door of an older release is asked with the requests that it knows, whether it has received the change or not.
func TestOlderDoorsConfirm(t *testing.T) {
	withFleet(t, 4, func(t *testing.T, f *testFleet) {
		one, older := f.hosts[0], f.hosts[1]
		one.kill()
		one.boot()
		older.becomes(uint(fleetlevel.Level6))
		f.within(time.Minute, "all are ready", f.allReady)
		time.Sleep(10 * time.Second)
		f.guard()
		root := f.caller(pki.User{Name: "root", Role: pki.Admin})
		for path, method := range map[string]string{pathRevocations + "/user/ana": http.MethodPost, pathNodes + "/host-04": http.MethodDelete} {
			if warnings, _ := root.withdraws(one, method, path); warnings != "" {
				t.Errorf("%s: %s", path, warnings)
			}
		}
		older.loop.Fleet.Store.ApplyUnsaved(nil)
		older.rejectStateWrites()
		warnings, causes := root.withdraws(one, http.MethodPost, pathRevocations+"/user/bob")
		if !slices.Equal(causes, []string{"NotConfirmed:host-02"}) || !strings.Contains(warnings, "check its disk space") {
			t.Errorf("causes %q, warnings %s", causes, warnings)
		}
	})
}

func TestTheFirstReleaseCannotConfirmADeletion(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.hosts[1].becomes(0)
		time.Sleep(time.Minute)
		if err := f.hosts[0].loop.Fleet.DeleteHost("host-03"); err != nil {
			t.Fatal(err)
		}
		causes := fleet.Confirmations{Fleet: f.hosts[0].loop.Fleet}.ConfirmDeletion(t.Context(), "host-03")
		if len(causes) != 1 || !strings.Contains(causes[0].Message, "too old to confirm): check with picket get nodes on host-02") {
			t.Errorf("%+v", causes)
		}
	})
}
