//go:build ansible

package ansible

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/pki"
)

// The role takes no door away and makes no needless one, whatever the order of the inventory, unless the doors are named. No host
// answers here, so the certificates on the controller decide.
func TestAFleetKeepsItsDoors(t *testing.T) {
	dir := t.TempDir()
	if out, err := exec.Command(ansibleProgram("ansible-galaxy"), "collection", "install", "../../deploy/ansible", "-p", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for name, c := range map[string]struct {
		doors, plain []string // with certificates
		more         string   // of the inventory
		rotate       bool     // as in the playbooks that rotate keys, not as in site
		want         string
		remove, node string // a host to remove, and its name in the fleet
	}{
		"a new fleet":             {want: "a,b,c", remove: "f", node: "node-f"},
		"new hosts before them":   {doors: []string{"c", "d", "e"}, plain: []string{"node-f"}, want: "c,d,e", remove: "B", node: "b"},
		"a door is gone":          {doors: []string{"d", "e"}, plain: []string{"b", "c"}, want: "d,e,a", remove: "gone", node: "gone"},
		"a rotation adds none":    {doors: []string{"d"}, plain: []string{"a", "b", "c"}, rotate: true, want: "d"},
		"all are doors":           {doors: []string{"a", "b", "c", "d", "e", "node-f"}, want: "a,b,c,d,e,f"},
		"a group names them":      {doors: []string{"a", "b", "c"}, more: "picket_doors: {hosts: {f: }}", want: "f"},
		"a variable names them":   {doors: []string{"a", "b", "c"}, more: "all: {vars: {picket_doors: [e, f]}}", want: "e,f"},
		"a string names them":     {doors: []string{"a", "b", "c"}, more: `all: {vars: {picket_doors: "e, f"}}`, want: "e,f"},
		"a token makes no door":   {more: "joined: {hosts: {a: , c: }, vars: {picket_join_token: x}}", want: "b,d,e"},
		"a host has another name": {doors: []string{"node-f"}, want: "f,a,b"},
	} {
		t.Run(name, func(t *testing.T) {
			at := t.TempDir()
			authority, keys, err := pki.Init(filepath.Join(at, "pki"), "prod", time.Now())
			if err != nil {
				t.Fatal(err)
			}
			for i, host := range slices.Concat(c.doors, c.plain) {
				pair, err := authority.IssueHost(pki.Host{Node: host, Door: i < len(c.doors)}, time.Now())
				if err == nil {
					err = pki.HostKit{CA: authority.TrustedPEM(), Pair: pair, Gossip: keys}.Write(filepath.Join(at, "pki/hosts", host), false)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			inventory := fmt.Sprintf("picket:\n  vars: {picket_pki_dir: %s/pki, ansible_ssh_executable: /bin/false}\n  hosts: {a: , b: , c: , d: , e: , f: {picket_node: node-f}}\n%s\n", at, c.more)
			play := `[{hosts: picket, gather_facts: false, tasks: [
				{include_role: {name: picketd.picket.picket, tasks_from: doors, public: true}},
				{debug: {msg: "doors={{ picket_door_list | join(',') }} removed={{ picket_removed_node }}"}, run_once: true}]}]`
			for name, text := range map[string]string{"inventory.yml": inventory, "play.yml": play} {
				if err := os.WriteFile(filepath.Join(at, name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			cmd := exec.Command(ansiblePlaybook(), "-i", "inventory.yml", "play.yml", "--extra-vars", "picket_remove="+c.remove,
				"--extra-vars", fmt.Sprintf(`{"picket_add_doors": %t}`, !c.rotate))
			cmd.Dir, cmd.Env = at, append(os.Environ(), "ANSIBLE_COLLECTIONS_PATH="+dir, "ANSIBLE_NOCOLOR=true")
			out, err := cmd.CombinedOutput()
			if got := regexp.MustCompile(`doors=([a-z,]*)`).FindSubmatch(out); err != nil || got == nil || string(got[1]) != c.want {
				t.Errorf("the doors are %s, want %s: %v\n%s", got, c.want, err, out)
			}
			if c.remove != "" && !strings.Contains(string(out), "removed="+c.node+`"`) {
				t.Errorf("to remove %s is not to delete %s:\n%s", c.remove, c.node, out)
			}
		})
	}
}
