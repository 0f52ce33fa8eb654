package pkicmd

import (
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

// In a mixed fleet, only hosts with offline certificates need copies, and doors whose key the directory has not recorded.
func TestRotationOfAMixedFleet(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	fleet := filepath.Join(dir, "fleet")
	mustPicket(t, "pki", "init", "--dir="+fleet)
	mustPicket(t, "pki", "renewer", "--admit", "--dir="+fleet)
	mustPicket(t, "pki", "host", "door", "--address=10.0.0.1", "--dir="+fleet, "--out="+filepath.Join(dir, "door"))
	now := time.Now() // the next CA must not be older than the first
	door, err := pki.ReadIdentity(filepath.Join(dir, "door"), now)
	must(err)
	s, err := pki.ReadSuccession(fleet, now)
	must(err)
	_, renewer, err := s.Admitting()
	must(err)
	s, err = s.Begin(now)
	must(err)
	s, err = s.Sign()
	must(err)
	trusted, err := s.Trusted()
	must(err)
	node := func(name string, ready corev1.ConditionStatus, isDoor, by, key string) corev1.Node {
		n := clitest.NodeOf(name, ready, "", "")
		n.Annotations = map[string]string{
			pki.AnnotationAuthorities: strings.Join(trusted, ","), pki.AnnotationDoor: isDoor, pki.AnnotationCertifiedBy: by, pki.AnnotationManagedKey: key,
		}
		return n
	}
	nodes := []corev1.Node{
		node("door", corev1.ConditionTrue, "true", door.CertifiedBy(), pki.KeySum(door.Certificate.Leaf)),
		node("unrecorded", corev1.ConditionTrue, "true", door.CertifiedBy(), "1"),
		node("offline", corev1.ConditionUnknown, "false", door.CertifiedBy(), ""),
		node("joined", corev1.ConditionTrue, "false", renewer, "2"),
		node("down", corev1.ConditionUnknown, "false", renewer, "3"),
	}
	r := rotation{dir: fleet, managed: &managedHosts{dir: fleet}}
	c, err := r.currentStep(s, nodes, false, now)
	must(err)
	var out strings.Builder
	must(r.print(c, &out))
	for _, want := range []string{"/etc/picket/pki on unrecorded, offline:", "Wait for door, joined to be updated", "will be updated when they return: down."} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in:\n%s", want, &out)
		}
	}

	first, err := r.managed.nextDelivery(nil, nodes, deliveryOptions{certify: true})
	must(err)
	if !strings.Contains(string(first), `"door":`) || strings.Contains(string(first), `"unrecorded":`) {
		t.Errorf("the wrong hosts get certificates: %s", first)
	}
	if again, err := r.managed.nextDelivery(first, nodes, deliveryOptions{certify: true}); again != nil || err != nil {
		t.Errorf("the same files are delivered again: %v", err)
	}

	// An outdated copy of the directory brings no dropped key back.
	path := filepath.Join(fleet, pki.FileGossipKeys)
	old, err := os.ReadFile(path)
	must(err)
	must(os.Remove(path))
	mustPicket(t, "pki", "gossip-key", "--first", "--dir="+fleet)
	second, err := r.managed.nextDelivery(first, nodes, deliveryOptions{})
	must(err)
	must(os.WriteFile(path, old, 0o600))
	if _, err := r.managed.nextDelivery(second, nodes, deliveryOptions{}); err == nil || !strings.Contains(err.Error(), "which the fleet has retired") {
		t.Errorf("an old gossip key is delivered: %v", err)
	}
	stranger := slices.Clone(nodes[:1])
	stranger[0].Annotations[pki.AnnotationAuthorities] = "01234567"
	if _, err := r.managed.nextDelivery(nil, stranger, deliveryOptions{}); err == nil {
		t.Error("the files are delivered to another fleet")
	}
}
