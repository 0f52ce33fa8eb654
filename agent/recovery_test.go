package agent

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/backup"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/quota"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/protocol/losses"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// recoverLosses does what picket recover does, and returns the keys that are still missing.
func (h *testHost) recoverLosses(r losses.Request) string {
	h.t.Helper()
	s, err := h.loop.recovery.Survey(h.t.Context())
	mustSucceed(h.t, err)
	r.ID, r.Author = s.ID, "tester"
	s, err = h.loop.recovery.Recover(h.t.Context(), r)
	mustSucceed(h.t, err)
	return strings.Join(append(s.Keys(true), s.Keys(false)...), " ")
}

func (h *testHost) expectMissing(r losses.Request, want string) {
	h.t.Helper()
	if got := h.recoverLosses(r); got != want {
		h.t.Fatalf("after the recovery, %q is missing; want %q", got, want)
	}
}

// rebuildDoor gives the door an empty disk and a new certificate.
func (f *quickFleet) rebuildDoor() {
	f.door.powerCut()
	f.door.restartAfter(func() error { return os.RemoveAll(f.door.dir) })
	f.door.enter(join.MembershipRequest{Token: f.doorKit("host-01").Kit()})
}

// withoutDoor returns the containers of the plain hosts.
func withoutDoor(containers string) string {
	return regexp.MustCompile(`host-01:\S+ `).ReplaceAllString(containers, "")
}

func TestARebuiltDoorRecoversFromPlainHosts(t *testing.T) {
	withQuickFleet(t, 2, func(t *testing.T, f *quickFleet) {
		_, err := f.door.backend().Revoke(t.Context(), api.Revocation{User: "ana", Time: time.Now()})
		f.must(err)
		saved := f.door.backup()
		f.rebuildDoor()
		if !strings.Contains(f.door.statusText(), "DataMissing") {
			t.Errorf("a door without objects starts with the status %q", f.door.statusText())
		}
		for _, h := range f.hosts {
			h.awaitStatus(`DataMissing \[host-01\]: this door is missing DaemonSet/default/web, .*ana.*no reachable host has Secret/default/unused => picket recover`)
		}
		if b := f.door.backup(); len(b.Problems) == 0 || len(b.Objects) > 0 {
			t.Errorf("before the recovery, a backup has %d objects and the problems %q", len(b.Objects), b.Problems)
		}
		if _, err := f.door.loop.recovery.Recover(t.Context(), losses.Request{ID: "outdated"}); err == nil {
			t.Error("objects are recovered that the user has not seen")
		}
		f.door.expectMissing(losses.Request{}, "Secret/default/unused")
		f.door.awaitStatus("Secret/default/unused => picket restore")
		f.door.restore(saved.Objects, backup.Options{})
		time.Sleep(3 * time.Minute)
		f.expectHealth()
		f.expectReplication(f.door)
		if revoked, _ := f.door.backend().Revocations(); len(revoked) != 1 || !f.door.webReady(3, 3) || len(f.hosts[1].loop.Store.Orphans()) > 0 {
			t.Errorf("revocations: %v; orphans: %q\n%s", revoked, f.hosts[1].loop.Store.Orphans(), f.report())
		}
		f.door.powerCut()
		f.containers = withoutDoor(f.containers)
	})
}

// The thief of a door has reached only a plain host.
func TestTheWritesOfAThiefAreDiscarded(t *testing.T) {
	withQuickFleet(t, 2, func(t *testing.T, f *quickFleet) {
		stolen, victim := f.hosts[1], f.hosts[2]
		stolen.enter(join.MembershipRequest{Token: f.doorKit("host-02").Kit()})
		f.expectReplication(f.door)
		f.net.Partition([]string{"host-01"}, []string{"host-02", "host-03"})
		stolen.apply(strings.ReplaceAll(webOf("miner", ""), "web", "miner"))
		stolen.apply(secretOf("used", "stolen"))
		time.Sleep(10 * time.Second)
		stolen.powerCut()
		f.must(f.door.delete(nodes.Resource, "", "host-02"))
		f.net.Heal()
		time.Sleep(3 * time.Minute)
		f.door.awaitStatus("this door is missing DaemonSet/default/miner, Secret/default/used")
		if len(f.door.running()) != 1 || len(victim.running()) != 2 {
			t.Fatalf("the thief's pod must run only on host-03:\n%s", f.report())
		}
		own, _ := f.door.loop.Store.Get("Secret/default/used")
		f.door.expectMissing(losses.Request{Discard: true}, "")
		time.Sleep(time.Minute)
		f.expectHealth()
		if got, _ := victim.loop.Store.Get(own.Key); !bytes.Equal(got.Body, own.Body) {
			t.Errorf("the plain host keeps %s", got.Body)
		}
		f.containers = regexp.MustCompile(`host-02:\S+ `).ReplaceAllString(f.containers, "")
	})
}

func TestAPlainHostCannotOfferItsOwnObjects(t *testing.T) {
	withQuickFleet(t, 1, func(t *testing.T, f *quickFleet) {
		forged, _ := f.door.loop.Store.Get("DaemonSet/default/web")
		forged.Key = "DaemonSet/other/web"
		f.rebuildDoor()
		_, err := f.hosts[1].loop.Store.Merge(forged)
		f.must(err)
		f.door.awaitStatus("DaemonSet/default/web")
		if status := f.door.statusText(); strings.Contains(status, "missing DaemonSet/default/web, DaemonSet/other") {
			t.Error(status)
		}
		f.containers = f.runningContainers()
	})
}

func TestASurvivorBecomesTheDoor(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, newAuthority := range map[string]bool{"with the CA directory": false, "without it": true} {
		t.Run(name, func(t *testing.T) {
			withQuickFleet(t, 2, func(t *testing.T, f *quickFleet) {
				next, other := f.hosts[1], f.hosts[2]
				f.door.powerCut()
				f.containers = withoutDoor(f.containers)
				next.awaitStatus("NoDoorReachable.*picket pki door host-02 .*picket init --recover")
				if newAuthority {
					f.newAuthority()
					if _, err := next.agent().joining.Enter(t.Context(), join.MembershipRequest{Token: f.doorKit("host-02").Kit()}); err == nil {
						t.Fatal("a host accepts another CA without --recover")
					}
				}
				next.enter(join.MembershipRequest{Token: f.doorKit("host-02").Kit(), Recover: newAuthority})
				if newAuthority {
					other.enter(join.MembershipRequest{Token: f.token("").String(), Recover: true})
				}
				f.must(next.delete(nodes.Resource, "", "host-01"))
				next.awaitStatus("no reachable host has Secret/default/unused")
				next.expectMissing(losses.Request{AcceptLoss: true}, "")
				time.Sleep(3 * time.Minute)
				f.expectHealth()
				f.expectReplication(next)
				if b := next.backup(); len(b.Problems) > 0 || !other.loop.Store.Believed("DaemonSet/default/web") {
					t.Errorf("problems: %q; orphans: %q", b.Problems, other.loop.Store.Orphans())
				}
			})
		})
	}
}

func TestASingleHostRecoversFromItsSnapshot(t *testing.T) {
	for name, damage := range map[string]func(older string) string{
		"empty": func(string) string { return "" }, "truncated": func(s string) string { return s[:9000] }, "older": func(s string) string { return s },
	} {
		t.Run(name, func(t *testing.T) {
			withQuickFleet(t, 0, func(t *testing.T, f *quickFleet) {
				h, path := f.door, f.door.cfg.data().statePath()
				older := readText(t, path)
				h.apply(webWithSecret("busybox:2"))
				f.must(h.changeNode(func(n *corev1.Node) { n.Labels["rack"] = "r7" }))
				f.must(h.delete(objects.ResourceSecrets, "default", "unused"))
				_, err := h.backend().Revoke(t.Context(), api.Revocation{User: "ana", Time: time.Now()})
				f.must(err)
				h.after(time.Minute)
				f.containers = f.runningContainers()

				h.restartAfter(func() error { return os.WriteFile(path, []byte(damage(older)), 0o600) })
				h.after(time.Minute)
				h.enter(join.MembershipRequest{Token: f.doorKit("host-01").Kit()}) // new signatures must not hide the loss
				h.after(3 * time.Minute)
				h.awaitStatus("this door is missing DaemonSet/default/web, Node//host-01.*picket recover")
				h.expectMissing(losses.Request{}, "")
				h.restartAfter(func() error { return nil })
				h.after(time.Minute)
				f.expectHealth()
				revoked, _ := h.backend().Revocations()
				if len(revoked) != 1 || h.hasSecret("unused") || !h.hasSecret("used") || h.daemonSet("web").Spec.Template.Spec.Containers[0].Image != "busybox:2" {
					t.Errorf("revocations: %v; objects: %v", revoked, h.shown())
				}
			})
		})
	}
}

func TestALostDataDirIsReportedUntilItIsAccepted(t *testing.T) {
	withQuickFleet(t, 0, func(_ *testing.T, f *quickFleet) {
		h := f.door
		h.restartAfter(func() error { return os.RemoveAll(h.cfg.DataDir) })
		h.restartAfter(func() error { return nil })
		h.awaitStatus(`(?s)has lost its state.*picket restore.*unknown: default/web`)
		h.expectMissing(losses.Request{}, "DaemonSet/default/web")
		h.expectMissing(losses.Request{AcceptLoss: true}, "")
		h.restartAfter(func() error { return nil })
		h.after(time.Minute)
		f.expectHealth()
		f.containers = ""
	})
}

func TestAnOlderDataDirIsReported(t *testing.T) {
	withQuickFleet(t, 0, func(t *testing.T, f *quickFleet) {
		h, older := f.door, t.TempDir()
		h.restartAfter(func() error { return os.CopyFS(older, os.DirFS(h.cfg.DataDir)) })
		h.apply(secretOf("later", "first"))
		h.after(time.Minute)
		saved := h.backup()
		h.restartAfter(func() error { return errors.Join(os.RemoveAll(h.cfg.DataDir), os.Rename(older, h.cfg.DataDir)) })
		h.restore([]backup.Object{{Key: "Secret/default/invalid"}}, backup.Options{})
		h.awaitStatus("has an older copy.*picket restore")
		h.restore(saved.Objects, backup.Options{})
		h.restartAfter(func() error { return nil })
		f.expectHealth()
	})
}

// The plain hosts know that there is a later version of a Secret, but only the door had its content.
func TestTheLastVersionOfASecretIsLost(t *testing.T) {
	for name, restore := range map[string]bool{"restored": true, "accepted": false} {
		t.Run(name, func(t *testing.T) {
			withQuickFleet(t, 1, func(t *testing.T, f *quickFleet) {
				h, older := f.door, t.TempDir()
				h.restartAfter(func() error { return os.CopyFS(older, os.DirFS(h.cfg.DataDir)) })
				h.apply(secretOf("unused", "second"))
				h.after(time.Minute)
				saved := h.backup()
				h.restartAfter(func() error { return errors.Join(os.RemoveAll(h.cfg.DataDir), os.Rename(older, h.cfg.DataDir)) })
				h.awaitStatus("no reachable host has Secret/default/unused => picket restore")
				if restore {
					h.restore(saved.Objects, backup.Options{})
				} else {
					h.expectMissing(losses.Request{AcceptLoss: true}, "")
				}
				h.after(2 * time.Minute)
				f.expectHealth()
				if o, _ := h.loop.Cache.Get(objects.ResourceSecrets, "default", "unused"); (string(o.(*corev1.Secret).Data["value"]) == "second") != restore {
					t.Errorf("the Secret is %v", o)
				}
			})
		})
	}
}

func TestARestoreBeforeTheDoorMeetsItsHosts(t *testing.T) {
	withQuickFleet(t, 1, func(_ *testing.T, f *quickFleet) {
		h := f.door
		for i := range 12 { // either signature of an object may win
			h.apply(secretOf(fmt.Sprint("more-", i), "first"))
		}
		h.after(time.Second)
		saved := h.backup()
		f.net.Partition([]string{"host-01"}, []string{"host-02"})
		h.restartAfter(func() error { return os.RemoveAll(h.cfg.DataDir) })
		h.restore(saved.Objects, backup.Options{})
		f.net.Heal()
		h.after(2 * time.Minute)
		h.restore(saved.Objects, backup.Options{})
		h.after(2 * time.Minute)
		f.expectHealth()
		f.expectReplication(h)
	})
}

func TestSnapshots(t *testing.T) {
	longtest.SkipIfShort(t)
	withQuickFleet(t, 1, func(t *testing.T, f *quickFleet) {
		h := f.door
		list := func(h *fleetHost) []losses.Snapshot {
			all, err := h.loop.recovery.Snapshots()
			f.must(err)
			return all
		}
		before := list(h)
		h.enter(join.MembershipRequest{Token: f.doorKit("host-01").Kit()}) // a restart, and new signatures
		h.after(5 * time.Minute)
		if after := list(h); after[0].Name != before[0].Name || len(list(f.hosts[1])) > 0 {
			t.Errorf("an unchanged fleet has written %v after %v; the plain host has %v", after, before, list(f.hosts[1]))
		}

		f.must(h.delete(objects.ResourceSecrets, "default", "unused"))
		h.after(time.Minute)
		previous := list(h)[1]
		b, err := h.loop.recovery.ReadSnapshot(previous.Name)
		f.must(err)
		if h.restore(b.Objects, backup.Options{}); !h.hasSecret("unused") || !slices.Contains(previous.Absent, "Secret/default/unused") {
			t.Errorf("%v does not undo a deletion", previous)
		}
		if _, err := h.loop.recovery.ReadSnapshot("../state.db"); err == nil {
			t.Error("any file can be read")
		}

		f.hosts[1].enter(join.MembershipRequest{Token: f.doorKit("host-02").Kit()})
		h.after(time.Minute)
		pair, err := f.authority.IssueHost(pki.Host{Node: "host-01"}, time.Now())
		f.must(errors.Join(err, pki.WritePair(h.pkiFile(pki.FileHost), h.pkiFile(pki.FileHostKey), pair)))
		if h.after(12 * time.Minute); len(list(h)) > 0 {
			t.Errorf("a former door keeps %v", list(h))
		}
	})
}

// TestLoopDuringASnapshotAtTheLimits prints the longest wait for the loop while a door writes a snapshot of the largest state.
func TestLoopDuringASnapshotAtTheLimits(t *testing.T) {
	longtest.SkipUnlessSoak(t)
	h := newTestHost(t)
	h.cfg.Logger = slog.New(slog.DiscardHandler)
	a, err := newAgent(h.cfg, h.platformOn(clustertest.NewNetwork(1).Host("host-01")))
	mustSucceed(t, err)
	defer a.cleanUps.run(a.log)
	var writes []cluster.Write
	for i := range quota.MaxObjects {
		data := make([]byte, quota.MaxBytes/quota.MaxObjects*3/4)
		_, _ = rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(data)
		body := fmt.Sprintf(`{"object":{"apiVersion":"v1","kind":"Secret","metadata":{"name":"s%d","namespace":"default"},"data":{"a":%q}}}`, i, base64.StdEncoding.EncodeToString(data))
		writes = append(writes, cluster.Write{Key: fmt.Sprint("Secret/default/s", i), Body: []byte(body), Hash: sha256.Sum256(data)})
	}
	mustSucceed(t, a.loop.Commit(writes))
	ctx, cancel := context.WithCancel(t.Context())
	go a.loop.run(ctx)
	defer func() { cancel(); <-a.loop.Stopped }()
	wait := func() time.Duration {
		began := time.Now()
		mustSucceed(t, a.loop.Do(ctx, func() error { return nil }))
		return time.Since(began)
	}
	for range 100 { // the first rounds after a start
		wait()
	}
	var done atomic.Bool
	var longest time.Duration
	began := time.Now()
	go func() { a.loop.recovery.Step(ctx); done.Store(true) }()
	for tick := time.Tick(time.Millisecond); !done.Load(); <-tick {
		longest = max(longest, wait())
	}
	if list, err := a.loop.recovery.Snapshots(); err != nil || len(list) != 1 || list[0].Objects != quota.MaxObjects {
		t.Fatal(list, err)
	}
	t.Logf("the snapshot took %s; the longest wait for the loop was %s", time.Since(began), longest)
}

// The first recovery signs the objects again, so the other hosts know higher generations than the snapshot and the backup.
func TestASecondRecoveryBeforeTheDoorMeetsItsHosts(t *testing.T) {
	withQuickFleet(t, 1, func(_ *testing.T, f *quickFleet) {
		h := f.door
		h.after(time.Minute)
		for range 3 {
			signed, err := h.loop.Store.ResignAll([]string{"Secret/default/unused"}, objects.SameGeneration)
			f.must(err)
			h.loop.Fleet.Send(signed)
		}
		h.after(time.Minute)
		f.net.Partition([]string{"host-01"}, []string{"host-02"})
		h.restartAfter(func() error { return os.Remove(h.cfg.data().statePath()) })
		h.expectMissing(losses.Request{}, "")
		f.net.Heal()
		h.after(2 * time.Minute)
		h.awaitStatus("Secret/default/unused.* => picket recover")
		h.expectMissing(losses.Request{}, "")
		h.after(2 * time.Minute)
		f.expectHealth()
		f.expectReplication(h)
	})
}
