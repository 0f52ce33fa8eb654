package store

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

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/quota"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/manifest/losses"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// recoverLosses does what picket recover does, and returns the keys that are still missing.
func recoverLosses(h *agenttest.Host, r losses.Request) string {
	h.T.Helper()
	s, err := h.Loop.Recovery.Survey(h.T.Context())
	agenttest.MustSucceed(h.T, err)
	r.ID, r.Author = s.ID, "tester"
	s, err = h.Loop.Recovery.Recover(h.T.Context(), r)
	agenttest.MustSucceed(h.T, err)
	return strings.Join(append(s.Keys(true), s.Keys(false)...), " ")
}

func expectMissing(h *agenttest.Host, r losses.Request, want string) {
	h.T.Helper()
	if got := recoverLosses(h, r); got != want {
		h.T.Fatalf("after the recovery, %q is missing; want %q", got, want)
	}
}

// rebuildDoor gives the door an empty disk and a new certificate.
func rebuildDoor(f *agenttest.QuickFleet) {
	f.Door.PowerCut()
	f.Door.RestartAfter(func() error { return os.RemoveAll(f.Door.Dir) })
	f.Door.Enter(join.MembershipRequest{Token: f.DoorKit("host-01").Kit()})
}

// withoutDoor returns the containers of the plain hosts.
func withoutDoor(containers string) string {
	return regexp.MustCompile(`host-01:\S+ `).ReplaceAllString(containers, "")
}

func TestARebuiltDoorRecoversFromPlainHosts(t *testing.T) {
	agenttest.WithQuickFleet(t, 2, func(t *testing.T, f *agenttest.QuickFleet) {
		_, err := f.Door.Backend().Revoke(t.Context(), api.Revocation{User: "ana", Time: time.Now()})
		f.Must(err)
		saved := f.Door.Backup()
		rebuildDoor(f)
		if !strings.Contains(f.Door.StatusText(), "DataMissing") {
			t.Errorf("a door without objects starts with the status %q", f.Door.StatusText())
		}
		for _, h := range f.Hosts {
			h.AwaitStatus(`DataMissing \[host-01\]: this door is missing DaemonSet/default/web, .*ana.*no reachable host has Secret/default/unused => picket recover`)
		}
		if b := f.Door.Backup(); len(b.Problems) == 0 || len(b.Objects) > 0 {
			t.Errorf("before the recovery, a backup has %d objects and the problems %q", len(b.Objects), b.Problems)
		}
		if _, err := f.Door.Loop.Recovery.Recover(t.Context(), losses.Request{ID: "outdated"}); err == nil {
			t.Error("objects are recovered that the user has not seen")
		}
		expectMissing(f.Door.Host, losses.Request{}, "Secret/default/unused")
		f.Door.AwaitStatus("Secret/default/unused => picket restore")
		f.Door.Restore(saved.Objects, backup.Options{})
		time.Sleep(3 * time.Minute)
		f.ExpectHealth()
		f.ExpectReplication(f.Door)
		if revoked, _ := f.Door.Backend().Revocations(); len(revoked) != 1 || !f.Door.WebReady(3, 3) || len(f.Hosts[1].Loop.Store.Orphans()) > 0 {
			t.Errorf("revocations: %v; orphans: %q\n%s", revoked, f.Hosts[1].Loop.Store.Orphans(), f.Report())
		}
		f.Door.PowerCut()
		f.Containers = withoutDoor(f.Containers)
	})
}

// The thief of a door has reached only a plain host.
func TestTheWritesOfAThiefAreDiscarded(t *testing.T) {
	agenttest.WithQuickFleet(t, 2, func(t *testing.T, f *agenttest.QuickFleet) {
		stolen, victim := f.Hosts[1], f.Hosts[2]
		stolen.Enter(join.MembershipRequest{Token: f.DoorKit("host-02").Kit()})
		f.ExpectReplication(f.Door)
		f.Net.Partition([]string{"host-01"}, []string{"host-02", "host-03"})
		stolen.Apply(strings.ReplaceAll(agenttest.WebOf("miner", ""), "web", "miner"))
		stolen.Apply(agenttest.SecretOf("used", "stolen"))
		time.Sleep(10 * time.Second)
		stolen.PowerCut()
		f.Must(f.Door.Delete(nodes.Resource, "", "host-02"))
		f.Net.Heal()
		time.Sleep(3 * time.Minute)
		f.Door.AwaitStatus("this door is missing DaemonSet/default/miner, Secret/default/used")
		if len(f.Door.Running()) != 1 || len(victim.Running()) != 2 {
			t.Fatalf("the thief's pod must run only on host-03:\n%s", f.Report())
		}
		own, _ := f.Door.Loop.Store.Get("Secret/default/used")
		expectMissing(f.Door.Host, losses.Request{Discard: true}, "")
		time.Sleep(time.Minute)
		f.ExpectHealth()
		if got, _ := victim.Loop.Store.Get(own.Key); !bytes.Equal(got.Body, own.Body) {
			t.Errorf("the plain host keeps %s", got.Body)
		}
		f.Containers = regexp.MustCompile(`host-02:\S+ `).ReplaceAllString(f.Containers, "")
	})
}

func TestAPlainHostCannotOfferItsOwnObjects(t *testing.T) {
	agenttest.WithQuickFleet(t, 1, func(t *testing.T, f *agenttest.QuickFleet) {
		forged, _ := f.Door.Loop.Store.Get("DaemonSet/default/web")
		forged.Key = "DaemonSet/other/web"
		rebuildDoor(f)
		_, err := f.Hosts[1].Loop.Store.Merge(forged)
		f.Must(err)
		f.Door.AwaitStatus("DaemonSet/default/web")
		if status := f.Door.StatusText(); strings.Contains(status, "missing DaemonSet/default/web, DaemonSet/other") {
			t.Error(status)
		}
		f.Containers = f.RunningContainers()
	})
}

func TestASurvivorBecomesTheDoor(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, newAuthority := range map[string]bool{"with the CA directory": false, "without it": true} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithQuickFleet(t, 2, func(t *testing.T, f *agenttest.QuickFleet) {
				next, other := f.Hosts[1], f.Hosts[2]
				f.Door.PowerCut()
				f.Containers = withoutDoor(f.Containers)
				next.AwaitStatus("NoDoorReachable.*picket pki door host-02 .*picket init --recover")
				if newAuthority {
					f.NewAuthority()
					if _, err := next.Agent().Joining.Enter(t.Context(), join.MembershipRequest{Token: f.DoorKit("host-02").Kit()}); err == nil {
						t.Fatal("a host accepts another CA without --recover")
					}
				}
				next.Enter(join.MembershipRequest{Token: f.DoorKit("host-02").Kit(), Recover: newAuthority})
				if newAuthority {
					other.Enter(join.MembershipRequest{Token: f.Token("").String(), Recover: true})
				}
				f.Must(next.Delete(nodes.Resource, "", "host-01"))
				next.AwaitStatus("no reachable host has Secret/default/unused")
				expectMissing(next.Host, losses.Request{AcceptLoss: true}, "")
				time.Sleep(3 * time.Minute)
				f.ExpectHealth()
				f.ExpectReplication(next)
				if b := next.Backup(); len(b.Problems) > 0 || !other.Loop.Store.Believed("DaemonSet/default/web") {
					t.Errorf("problems: %q; orphans: %q", b.Problems, other.Loop.Store.Orphans())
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
			agenttest.WithQuickFleet(t, 0, func(t *testing.T, f *agenttest.QuickFleet) {
				h, path := f.Door, agent.DataDir(f.Door.Config.DataDir).StatePath()
				older := agenttest.ReadText(t, path)
				h.Apply(agenttest.WebWithSecret("busybox:2"))
				f.Must(h.ChangeNode(func(n *corev1.Node) { n.Labels["rack"] = "r7" }))
				f.Must(h.Delete(objects.ResourceSecrets, "default", "unused"))
				_, err := h.Backend().Revoke(t.Context(), api.Revocation{User: "ana", Time: time.Now()})
				f.Must(err)
				h.After(time.Minute)
				f.Containers = f.RunningContainers()

				h.RestartAfter(func() error { return os.WriteFile(path, []byte(damage(older)), 0o600) })
				h.After(time.Minute)
				h.Enter(join.MembershipRequest{Token: f.DoorKit("host-01").Kit()}) // new signatures must not hide the loss
				h.After(3 * time.Minute)
				h.AwaitStatus("this door is missing DaemonSet/default/web, Node//host-01.*picket recover")
				expectMissing(h.Host, losses.Request{}, "")
				h.RestartAfter(func() error { return nil })
				h.After(time.Minute)
				f.ExpectHealth()
				revoked, _ := h.Backend().Revocations()
				if len(revoked) != 1 || h.HasSecret("unused") || !h.HasSecret("used") || h.DaemonSet("web").Spec.Template.Spec.Containers[0].Image != "busybox:2" {
					t.Errorf("revocations: %v; objects: %v", revoked, shown(h.Host))
				}
			})
		})
	}
}

func TestALostDataDirIsReportedUntilItIsAccepted(t *testing.T) {
	agenttest.WithQuickFleet(t, 0, func(_ *testing.T, f *agenttest.QuickFleet) {
		h := f.Door
		h.RestartAfter(func() error { return os.RemoveAll(h.Config.DataDir) })
		h.RestartAfter(func() error { return nil })
		h.AwaitStatus(`(?s)has lost its state.*picket restore.*unknown: default/web`)
		expectMissing(h.Host, losses.Request{}, "DaemonSet/default/web")
		expectMissing(h.Host, losses.Request{AcceptLoss: true}, "")
		h.RestartAfter(func() error { return nil })
		h.After(time.Minute)
		f.ExpectHealth()
		f.Containers = ""
	})
}

func TestAnOlderDataDirIsReported(t *testing.T) {
	agenttest.WithQuickFleet(t, 0, func(t *testing.T, f *agenttest.QuickFleet) {
		h, older := f.Door, t.TempDir()
		h.RestartAfter(func() error { return os.CopyFS(older, os.DirFS(h.Config.DataDir)) })
		h.Apply(agenttest.SecretOf("later", "first"))
		h.After(time.Minute)
		saved := h.Backup()
		h.RestartAfter(func() error { return errors.Join(os.RemoveAll(h.Config.DataDir), os.Rename(older, h.Config.DataDir)) })
		h.Restore([]backup.Object{{Key: "Secret/default/invalid"}}, backup.Options{})
		h.AwaitStatus("has an older copy.*picket restore")
		h.Restore(saved.Objects, backup.Options{})
		h.RestartAfter(func() error { return nil })
		f.ExpectHealth()
	})
}

// The plain hosts know that there is a later version of a Secret, but only the door had its content.
func TestTheLastVersionOfASecretIsLost(t *testing.T) {
	for name, restore := range map[string]bool{"restored": true, "accepted": false} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithQuickFleet(t, 1, func(t *testing.T, f *agenttest.QuickFleet) {
				h, older := f.Door, t.TempDir()
				h.RestartAfter(func() error { return os.CopyFS(older, os.DirFS(h.Config.DataDir)) })
				h.Apply(agenttest.SecretOf("unused", "second"))
				h.After(time.Minute)
				saved := h.Backup()
				h.RestartAfter(func() error { return errors.Join(os.RemoveAll(h.Config.DataDir), os.Rename(older, h.Config.DataDir)) })
				h.AwaitStatus("no reachable host has Secret/default/unused => picket restore")
				if restore {
					h.Restore(saved.Objects, backup.Options{})
				} else {
					expectMissing(h.Host, losses.Request{AcceptLoss: true}, "")
				}
				h.After(2 * time.Minute)
				f.ExpectHealth()
				if o, _ := h.Loop.Cache.Get(objects.ResourceSecrets, "default", "unused"); (string(o.(*corev1.Secret).Data["value"]) == "second") != restore {
					t.Errorf("the Secret is %v", o)
				}
			})
		})
	}
}

func TestARestoreBeforeTheDoorMeetsItsHosts(t *testing.T) {
	agenttest.WithQuickFleet(t, 1, func(_ *testing.T, f *agenttest.QuickFleet) {
		h := f.Door
		for i := range 12 { // either signature of an object may win
			h.Apply(agenttest.SecretOf(fmt.Sprint("more-", i), "first"))
		}
		h.After(time.Second)
		saved := h.Backup()
		f.Net.Partition([]string{"host-01"}, []string{"host-02"})
		h.RestartAfter(func() error { return os.RemoveAll(h.Config.DataDir) })
		h.Restore(saved.Objects, backup.Options{})
		f.Net.Heal()
		h.After(2 * time.Minute)
		h.Restore(saved.Objects, backup.Options{})
		h.After(2 * time.Minute)
		f.ExpectHealth()
		f.ExpectReplication(h)
	})
}

func TestSnapshots(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithQuickFleet(t, 1, func(t *testing.T, f *agenttest.QuickFleet) {
		h := f.Door
		list := func(h *agenttest.FleetHost) []losses.Snapshot {
			all, err := h.Loop.Recovery.Snapshots()
			f.Must(err)
			return all
		}
		before := list(h)
		h.Enter(join.MembershipRequest{Token: f.DoorKit("host-01").Kit()}) // a restart, and new signatures
		h.After(5 * time.Minute)
		if after := list(h); after[0].Name != before[0].Name || len(list(f.Hosts[1])) > 0 {
			t.Errorf("an unchanged fleet has written %v after %v; the plain host has %v", after, before, list(f.Hosts[1]))
		}

		f.Must(h.Delete(objects.ResourceSecrets, "default", "unused"))
		h.After(time.Minute)
		previous := list(h)[1]
		b, err := h.Loop.Recovery.ReadSnapshot(previous.Name)
		f.Must(err)
		if h.Restore(b.Objects, backup.Options{}); !h.HasSecret("unused") || !slices.Contains(previous.Absent, "Secret/default/unused") {
			t.Errorf("%v does not undo a deletion", previous)
		}
		if _, err := h.Loop.Recovery.ReadSnapshot("../state.db"); err == nil {
			t.Error("any file can be read")
		}

		f.Hosts[1].Enter(join.MembershipRequest{Token: f.DoorKit("host-02").Kit()})
		h.After(time.Minute)
		pair, err := f.Authority.IssueHost(pki.Host{Node: "host-01"}, time.Now())
		f.Must(errors.Join(err, pki.WritePair(h.PKIFile(pki.FileHost), h.PKIFile(pki.FileHostKey), pair)))
		if h.After(12 * time.Minute); len(list(h)) > 0 {
			t.Errorf("a former door keeps %v", list(h))
		}
	})
}

// TestLoopDuringASnapshotAtTheLimits prints the longest wait for the loop while a door writes a snapshot of the largest state.
func TestLoopDuringASnapshotAtTheLimits(t *testing.T) {
	longtest.SkipUnlessSoak(t)
	h := agenttest.NewHost(t)
	h.Config.Logger = slog.New(slog.DiscardHandler)
	a, err := agent.NewOn(h.Config, h.PlatformOn(clustertest.NewNetwork(1).Host("host-01")))
	agenttest.MustSucceed(t, err)
	defer a.CleanUps.Run(a.Log)
	var writes []cluster.Write
	for i := range quota.MaxObjects {
		data := make([]byte, quota.MaxBytes/quota.MaxObjects*3/4)
		_, _ = rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(data)
		body := fmt.Sprintf(`{"object":{"apiVersion":"v1","kind":"Secret","metadata":{"name":"s%d","namespace":"default"},"data":{"a":%q}}}`, i, base64.StdEncoding.EncodeToString(data))
		writes = append(writes, cluster.Write{Key: fmt.Sprint("Secret/default/s", i), Body: []byte(body), Hash: sha256.Sum256(data)})
	}
	agenttest.MustSucceed(t, a.Loop.Commit(writes))
	ctx, cancel := context.WithCancel(t.Context())
	go a.Loop.Run(ctx)
	defer func() { cancel(); <-a.Loop.Stopped }()
	wait := func() time.Duration {
		began := time.Now()
		agenttest.MustSucceed(t, a.Loop.Do(ctx, func() error { return nil }))
		return time.Since(began)
	}
	for range 100 { // the first rounds after a start
		wait()
	}
	var done atomic.Bool
	var longest time.Duration
	began := time.Now()
	go func() { a.Loop.Recovery.Step(ctx); done.Store(true) }()
	for tick := time.Tick(time.Millisecond); !done.Load(); <-tick {
		longest = max(longest, wait())
	}
	if list, err := a.Loop.Recovery.Snapshots(); err != nil || len(list) != 1 || list[0].Objects != quota.MaxObjects {
		t.Fatal(list, err)
	}
	t.Logf("the snapshot took %s; the longest wait for the loop was %s", time.Since(began), longest)
}

// The first recovery signs the objects again, so the other hosts know higher generations than the snapshot and the backup.
func TestASecondRecoveryBeforeTheDoorMeetsItsHosts(t *testing.T) {
	agenttest.WithQuickFleet(t, 1, func(_ *testing.T, f *agenttest.QuickFleet) {
		h := f.Door
		h.After(time.Minute)
		for range 3 {
			signed, err := h.Loop.Store.ResignAll([]string{"Secret/default/unused"}, objects.SameGeneration)
			f.Must(err)
			h.Loop.Fleet.Send(signed)
		}
		h.After(time.Minute)
		f.Net.Partition([]string{"host-01"}, []string{"host-02"})
		h.RestartAfter(func() error { return os.Remove(agent.DataDir(h.Config.DataDir).StatePath()) })
		expectMissing(h.Host, losses.Request{}, "")
		f.Net.Heal()
		h.After(2 * time.Minute)
		h.AwaitStatus("Secret/default/unused.* => picket recover")
		expectMissing(h.Host, losses.Request{}, "")
		h.After(2 * time.Minute)
		f.ExpectHealth()
		f.ExpectReplication(h)
	})
}
