//go:build realhost

package faults

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// Every file and directory that picket keeps is damaged in every way, on each role of the quick start's fleets. The fleet must end with all
// objects, with no other help than the commands that `picket status` prints.
func TestRealDamage(t *testing.T) {
	var table []damageRow
	for _, r := range roles {
		for _, path := range keptPaths {
			if r.affected <= r.doors || !slices.Contains(onlyOnDoors, path) {
				table = append(table, damageRow{r, path})
			}
		}
	}
	runTable(t, table)
}

type role struct {
	name                   string
	hosts, doors, affected int
}

var (
	roles = []role{{"single host", 1, 1, 1}, {"only door", 3, 1, 1}, {"plain host", 3, 1, 3}, {"third door", 3, 3, 3}}

	// keptPaths are relative to a host's directory. Renewed certificates need months, so TestRenewedCertificatesSurvive simulates them.
	keptPaths = []string{
		"state.key", "pki", "pki/ca.crt", "pki/host.crt", "pki/host.key", "pki/gossip.keys", "pki/renew.key", "pki/seeds", "pki/managed",
		"pki/state.json", "data", "data/state.db", "data/snapshots", "data/pods", "data/pki", "data/pki.last", "data/picketd.yaml",
		"data/pod-api-keys.json", "data/log", "data/cni", "data/address.json",
	}
	onlyOnDoors = []string{"pki/renew.key", "data/snapshots"}

	// damageSample has the cases that run without PICKET_SOAK.
	damageSample = map[string][]string{
		"single host data state.db": {"truncated", "older"},
		"only door pki":             {"deleted", "emptied"},
		"plain host data state.db":  {"unwritable"},
	}

	// damages change the content of each file.
	damages = map[string]func(content []byte) []byte{
		"emptied":   func([]byte) []byte { return nil },
		"truncated": func(content []byte) []byte { return content[:min(len(content)/2, 10_000)] },
		"corrupted": func(content []byte) []byte {
			for i := min(len(content)/2, 40); i < len(content); i += 97 {
				content[i] ^= 0xff
			}
			return content
		},
	}
	allDamages = []string{"unwritable", "older", "corrupted", "truncated", "emptied", "deleted"}
)

type damageRow struct {
	role
	path string
}

func (r damageRow) describe() (string, bool) {
	name := r.name + " " + strings.ReplaceAll(r.path, "/", " ")
	return name, damageSample[name] != nil
}

func (r damageRow) check(t *testing.T) (result string) {
	f := newQuickFleet(t, r.hosts, r.doors)
	f.affected = f.Hosts[r.affected-1]
	f.checkKeptPaths()
	name, sample := r.describe()
	kinds := allDamages
	if r.path == "state.key" { // for a minute after a damaged key, the state is not encrypted and the key does not matter
		kinds = slices.Concat(kinds[len(kinds)-1:], kinds[:len(kinds)-1])
	}
	if sample && !longtest.Soak() {
		kinds = damageSample[name]
	}
	for _, kind := range kinds {
		t.Log("===", kind)
		before := f.containers(f.Hosts...)
		result += fmt.Sprintf("%s %d, ", kind, f.damageAndRepair(f.path(r.path), kind))
		// A pod is replaced when its volumes are deleted.
		if after := f.containers(f.Hosts...); after != before && (kind != "deleted" || r.path != "data" && r.path != "data/pods") {
			t.Errorf("%s: the containers were %s, and are %s", kind, before, after)
		}
	}
	f.change()
	return "commands: " + strings.TrimSuffix(result, ", ")
}

// checkKeptPaths fails the test if picket keeps a file that the table lacks.
func (f *quickFleet) checkKeptPaths() {
	for _, dir := range []string{"pki", "data"} {
		entries, err := os.ReadDir(f.path(dir))
		f.Must(err)
		for _, e := range entries {
			// The state from before the join is never read again.
			if path := dir + "/" + e.Name(); !slices.Contains(keptPaths, path) && !strings.HasPrefix(e.Name(), "state.db.") && e.Name()[0] != '.' {
				f.T.Errorf("add %s to keptPaths", path)
			}
		}
	}
}

// readFiles returns the content of a file, or of all files in a directory.
func (f *quickFleet) readFiles(root string) map[string][]byte {
	files := map[string][]byte{}
	f.Must(filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			files[path], err = os.ReadFile(path)
		}
		return err
	}))
	return files
}

// damageAndRepair returns the number of commands that the repair has needed.
func (f *quickFleet) damageAndRepair(path, kind string) int {
	const firstChecks, storageCheck = 15 * time.Second, 45 * time.Second
	if kind == "unwritable" {
		labtest.Exec(f.T, "chattr", "+i", path)
		defer labtest.Exec(f.T, "chattr", "-i", path)
		f.shell(f.witness, "picket create configmap while-unwritable") // the affected host may refuse it
		return f.repairByAdvice(storageCheck)
	}
	kill(f.fleet)
	files := f.readFiles(path)
	switch kind {
	case "deleted":
		f.Must(os.Rename(path, f.path("deleted"))) // a directory may have mount points
	case "older":
		start(f.fleet)
		f.awaitHealth("after a restart", within)
		f.change()
		kill(f.fleet)
		for name := range f.readFiles(path) {
			if _, existed := files[name]; !existed {
				f.Must(os.Remove(name))
			}
		}
		for name, content := range files {
			f.Must(errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, content, 0o600)))
		}
	default:
		for name, content := range files {
			f.Must(os.WriteFile(name, damages[kind](content), 0o600))
		}
	}
	start(f.fleet)
	return f.repairByAdvice(firstChecks)
}
