package pkicmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/cmd/picket/internal/clitest"
	"github.com/picketd/picket/internal/pki"
)

// paperFleet is the hosts of a fleet as the files that were copied to them.
type paperFleet struct {
	t     *testing.T
	dir   string
	hosts map[string]*pki.Identity
}

func (f *paperFleet) copyTo(names ...string) {
	f.t.Helper()
	for _, name := range names {
		id, err := pki.ReadIdentity(filepath.Join(f.dir, name), time.Now())
		if err != nil {
			f.t.Fatal(err)
		}
		f.hosts[name] = id
	}
}

func (f *paperFleet) nodes(context.Context) (nodes []corev1.Node, err error) {
	for _, name := range []string{"host-01", "host-02"} {
		n := clitest.NodeOf(name, corev1.ConditionTrue, "PicketReady", "")
		n.Annotations = map[string]string{pki.AnnotationAuthorities: strings.Join(f.hosts[name].Trusted(), ","), pki.AnnotationCertifiedBy: f.hosts[name].CertifiedBy()}
		n.Annotations[pki.AnnotationDoor] = fmt.Sprint(f.hosts[name].Door())
		n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.0.0.1"}}
		nodes = append(nodes, n)
	}
	return nodes, nil
}

// Following what the command says leads to the end, and calling it too early or twice changes nothing.
func TestRotateCA(t *testing.T) {
	dir := t.TempDir()
	fleet := filepath.Join(dir, "fleet")
	host := func(name string, flags ...string) {
		t.Helper()
		mustPicket(t, append([]string{"pki", "host", name, "--address=10.0.0.1", "--dir=" + fleet, "--out=" + filepath.Join(dir, name)}, flags...)...)
	}
	mustPicket(t, "pki", "init", "--dir="+fleet)
	mustPicket(t, "pki", "renewer", "--dir="+fleet)
	mustPicket(t, "pki", "user", "ana", "--role=admin", "--server=10.0.0.1:9746", "--dir="+fleet, "--out="+filepath.Join(dir, "ana"))
	mustPicket(t, "pki", "user", "ana", "--role=viewer", "--server=10.0.0.1:9748", "--browser", "--dir="+fleet, "--out="+filepath.Join(dir, "ana.p12"))
	mustPicket(t, "pki", "user", "ben", "--role=viewer", "--server=10.0.0.1:9746", "--dir="+fleet, "--out="+filepath.Join(dir, "ben"))
	host("host-01")
	host("host-02")
	f := &paperFleet{t: t, dir: dir, hosts: map[string]*pki.Identity{}}
	f.copyTo("host-01", "host-02")
	r := rotation{dir: fleet, listNodes: f.nodes}
	first := ""
	step := func(want string, changed bool, hosts, users string) *authorityChange {
		t.Helper()
		c, err := r.advance(t.Context(), time.Now())
		if err != nil {
			t.Fatal(err)
		}
		if c.Step != want || c.Changed != changed || strings.Join(c.Hosts, " ") != hosts || strings.Join(c.Users, " ") != users {
			t.Fatalf("not %s: %+v", want, c)
		}
		var out strings.Builder
		if err := r.print(c, &out); err != nil || !strings.Contains(out.String(), "picket pki rotate-ca") {
			t.Errorf("%v: %s", err, &out)
		}
		for _, name := range append(c.Hosts, c.Users...) {
			if !strings.Contains(out.String(), name) {
				t.Errorf("%s is not named: %s", name, &out)
			}
		}
		return c
	}
	// run does what the command has printed.
	run := func(commands []string) {
		t.Helper()
		for _, command := range commands {
			mustPicket(t, strings.Fields(command)[1:]...)
		}
	}
	first = step(stepNone, false, "", "").Authority

	r.begin = true
	step(stepTrust, true, "", "")
	step(stepTrust, false, "host-01 host-02", "")
	r.begin = false
	host("host-01", "--renew-before=1h")
	f.copyTo("host-01")
	step(stepTrust, false, "host-02", "")
	host("host-02", "--renew-before=1h")
	f.copyTo("host-02")

	c := step(stepUsers, true, "", "ana ben")
	step(stepUsers, false, "", "ana ben")
	run(c.Commands[:1])
	c = step(stepUsers, false, "", "ana ben") // her browser needs one, too
	run(c.Commands[:1])
	step(stepUsers, false, "", "ben")
	r.forget = []string{"ben"}
	c = step(stepHosts, false, "host-01 host-02", "")
	run(c.Commands)
	step(stepHosts, false, "host-01 host-02", "") // they are made, and not there
	f.copyTo("host-02")
	step(stepHosts, false, "host-01", "")
	f.copyTo("host-01")

	step(stepDrop, true, "host-01 host-02", "")
	step(stepDrop, false, "host-01 host-02", "")
	host("host-01", "--renew-before=1h")
	host("host-02", "--renew-before=1h")
	f.copyTo("host-01", "host-02")
	if last := step(stepNone, false, "", "").Authority; last == first {
		t.Error("it is the same authority")
	}
	if trusted := f.hosts["host-01"].Trusted(); len(trusted) != 2 || slices.Contains(trusted, first) {
		t.Errorf("host-01 trusts %v: it must be the new authority, and the one that renews", trusted)
	}
}

// Without a host to ask, a step goes on only when it is named: one that nobody has heard of is never taken for done.
func TestRotateCAOffline(t *testing.T) {
	fleet := filepath.Join(t.TempDir(), "fleet")
	mustPicket(t, "pki", "init", "--dir="+fleet)
	r := rotation{dir: fleet, begin: true, listNodes: func(context.Context) ([]corev1.Node, error) { return nil, errors.New("no route to host") }}
	if c, err := r.advance(t.Context(), time.Now()); err != nil || c.Step != stepTrust {
		t.Fatalf("%+v, %v", c, err)
	}
	if _, err := r.advance(t.Context(), time.Now()); err == nil || !strings.Contains(err.Error(), "--hosts-done") {
		t.Errorf("nobody answers: %v", err)
	}
	for _, call := range []struct{ done, now string }{
		{stepDrop, stepTrust}, {stepHosts, stepTrust}, {stepTrust, stepHosts}, {stepTrust, stepHosts}, {stepUsers, stepHosts}, {stepHosts, stepDrop}, {stepDrop, stepNone},
	} {
		r.hostsDone, r.begin = call.done, false
		if c, err := r.advance(t.Context(), time.Now()); err != nil || c.Step != call.now {
			t.Fatalf("after %s: %+v, %v", call.done, c, err)
		}
	}
}

// When the old key is lost, another authority is put beside it by hand, and signs from the beginning.
func TestRotateCAWithoutTheOldKey(t *testing.T) {
	dir := t.TempDir()
	f := &paperFleet{t: t, dir: dir, hosts: map[string]*pki.Identity{}}
	for _, name := range []string{"host-01", "host-02"} {
		if name == "host-01" {
			mustPicket(t, "pki", "init", "--dir="+filepath.Join(dir, "lost"))
		}
		mustPicket(t, "pki", "host", name, "--address=10.0.0.1", "--dir="+filepath.Join(dir, "lost"), "--out="+filepath.Join(dir, name), fmt.Sprint("--door=", name == "host-01"))
		f.copyTo(name)
	}
	next := filepath.Join(dir, "next")
	mustPicket(t, "pki", "init", "--dir="+next)
	var both []byte
	for _, d := range []string{next, filepath.Join(dir, "lost")} {
		text, err := os.ReadFile(filepath.Join(d, pki.FileCA))
		if err != nil {
			t.Fatal(err)
		}
		both = append(both, text...)
	}
	if err := os.WriteFile(filepath.Join(next, pki.FileCA), both, 0o600); err != nil {
		t.Fatal(err)
	}
	r := rotation{dir: next, listNodes: f.nodes}
	for range 2 {
		if c, err := r.advance(t.Context(), time.Now()); err != nil || c.Step != stepTrust || len(c.Hosts) != 2 || c.Changed {
			t.Fatalf("%+v, %v", c, err)
		}
	}
	for _, name := range []string{"host-01", "host-02"} {
		if err := os.WriteFile(filepath.Join(dir, name, pki.FileCA), both, 0o600); err != nil {
			t.Fatal(err)
		}
		f.copyTo(name)
	}
	if c, err := r.advance(t.Context(), time.Now()); err != nil || c.Step != stepUsers || !c.UnknownUsers {
		t.Fatalf("%+v, %v", c, err)
	}
	r.forgetUnknown = true
	c, err := r.advance(t.Context(), time.Now())
	if err != nil || c.Step != stepHosts || len(c.Hosts) != 2 || len(c.Commands) != 2 {
		t.Fatalf("%+v, %v", c, err)
	}
	// The new directory knows no roles: the commands have those of the fleet.
	for i, want := range []string{"host host-01 --address=10.0.0.1 --door=true ", "host host-02 --address=10.0.0.1 --door=false "} {
		if !strings.Contains(c.Commands[i], want) {
			t.Errorf("%q lacks %q", c.Commands[i], want)
		}
	}
	to := pkiHostCommand{Destination: Destination{Dir: next, Out: t.TempDir(), Validity: time.Hour}}
	if door, err := to.isDoor("host-02"); err == nil {
		t.Errorf("the role of host-02 is guessed: door is %t", door)
	}
}
