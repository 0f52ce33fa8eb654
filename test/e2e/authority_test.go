//go:build realhost

package e2e

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/scripts/lab"
)

// holds is everything that users have put into the fleet, as a host shows it.
func (f *realFleet) holds(h *lab.Host) string {
	out, err := f.Try(h, "", "get", "daemonsets,configmaps,secrets,namespaces,controllerrevisions,nodes", "-o", "json")
	if err != nil {
		return err.Error()
	}
	var list struct{ Items []map[string]any }
	f.Must(json.Unmarshal([]byte(out), &list))
	for _, item := range list.Items {
		delete(item, "status")
		metadata := item["metadata"].(map[string]any)
		if metadata["name"] == "kube-root-ca.crt" { // each host has its own
			clear(item)
		}
		delete(metadata, "resourceVersion")
		if item["kind"] == "Namespace" {
			delete(metadata, "creationTimestamp") // one that nobody wrote is as old as the host that answers
		}
		if annotations, ok := metadata["annotations"].(map[string]any); ok {
			delete(annotations, pki.AnnotationAuthorities)
			delete(annotations, pki.AnnotationCertifiedBy)
		}
	}
	text, err := json.MarshalIndent(list.Items, "", " ")
	f.Must(err)
	return string(text)
}

// The authority of a running fleet is replaced. After that every agent, and then every host, starts again, and nothing is missing.
func TestRealFleetGetsAnotherAuthority(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 3, 0, lab.Options{})
	one := f.Hosts[0]
	f.Run(one, fleetWeb, "apply", "-f", "-")
	f.Run(one, "", "create", "configmap", "settings", "--from-literal=a=b")
	f.Run(one, "", "label", "node", "host-02", "rack=r1")
	f.Run(one, "", "taint", "node", "host-02", "dedicated=db:PreferNoSchedule")
	f.Run(one, "", "cordon", "host-03")
	same := func(want string) func() bool {
		return func() bool {
			return f.ready(f.Hosts, 3) && !slices.ContainsFunc(f.Hosts, func(h *lab.Host) bool { return f.holds(h) != want || len(f.pods(h)) != 3 })
		}
	}
	f.Until("web runs on all, and all show the same", func() bool { return same(f.holds(one))() })
	before := f.holds(one)
	for _, want := range []string{"rack", "dedicated", "unschedulable", "settings"} {
		if !strings.Contains(before, want) {
			t.Fatalf("%s is not in\n%s", want, before)
		}
	}

	next, err := pki.NewAuthority("lab", time.Now())
	f.Must(err)
	both := append(f.Authority.TrustedPEM(), next.TrustedPEM()...)
	for i, step := range []struct {
		by *pki.Authority
		ca []byte
	}{{f.Authority, both}, {next, both}, {next, next.TrustedPEM()}} {
		for _, h := range f.Hosts {
			pair, err := step.by.IssueHost(pki.Host{Node: h.Name, Addresses: []string{h.Address.String()}, Door: true}, time.Now())
			f.Must(err)
			dir := filepath.Join(h.Dir, "pki")
			gossip, err := pki.ReadGossipKeys(filepath.Join(dir, pki.FileGossipKeys))
			f.Must(err)
			f.Must(pki.HostKit{CA: step.ca, Pair: pair, Gossip: gossip}.Write(dir, true))
		}
		f.Until("all have taken it up", func() bool {
			return !slices.ContainsFunc(f.Hosts, func(h *lab.Host) bool { return strings.Count(h.Log(), "loaded new certificates") <= i })
		})
	}
	for _, restart := range []struct {
		what string
		end  func(*lab.Host) error
	}{{"agent", (*lab.Host).Kill}, {"host", (*lab.Host).Crash}} {
		for _, h := range f.Hosts {
			f.Must(restart.end(h))
		}
		for _, h := range f.Hosts {
			f.Must(h.Start(t.Context()))
		}
		f.Until("all is there after the start of every "+restart.what, same(before))
	}
	f.awaitText(one, "Nothing is wrong", "status") // the hosts' statuses may arrive after their pods
}
