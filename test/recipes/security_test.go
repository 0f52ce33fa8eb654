//go:build realhost

package recipes

import (
	"bufio"
	"context"
	"errors"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

func replaceGossipKeys(r *reader) {
	file := r.path("picket-fleet/" + pki.FileGossipKeys)
	old, err := pki.ReadGossipKeys(file)
	r.must(err)
	for next := []string{r.printedIn(theft, "A gossip key is stolen", "gossip-key")}; len(next) > 0; {
		out := r.run(next[0])
		r.copy("picket-fleet/gossip.keys", r.hosts...)
		r.run(suggested(out, "picket wait")[0])
		next = suggested(out, "gossip-key --dir")
	}
	keys, err := pki.ReadGossipKeys(file)
	r.must(err)
	if len(keys.Keys) != 1 || keys.Fingerprints()[0] == old.Fingerprints()[0] {
		r.t.Fatalf("the keys were %s, and are %s", old.Fingerprints(), keys.Fingerprints())
	}
	r.waitForAnnotation(pki.AnnotationGossipKeys, func(*lab.Host) string { return keys.Fingerprints()[0] })
}

// reissue gives hosts new certificates, and waits until the old ones are refused.
func reissue(r *reader, hosts ...*lab.Host) {
	for _, h := range hosts {
		old := r.identity(h)
		r.waitUntilDoors(true, old)
		r.run(r.forHost(h, r.printedIn(certificatesDoc, "Issue a new host certificate", "pki host")))
		r.copy("hosts/"+h.Name+"/*", h)
		defer r.waitUntilDoors(false, old)
		defer r.waitUntilDoors(true, r.identity(h))
	}
}

func stolenHost(r *reader) {
	r.contains(r.run(r.printed("get pods")), "secretName: login")
	reissue(r, r.plain)
	r.checkRoles()
	r.run(r.printed("delete node"))
	r.waitUntilDoors(false, r.identity(r.plain))
	r.remove(r.plain)
	replaceGossipKeys(r)
}

func stolenKubeconfig(r *reader) {
	r.run("cp ana.kubeconfig stolen.kubeconfig && picket --kubeconfig=stolen.kubeconfig create namespace theft")
	r.run(r.printed("pki revoke") + "\n" + r.printed("pki user")) // pasted together
	r.run("picket --kubeconfig=ana.kubeconfig get nodes")
	r.isRefused("stolen.kubeconfig")
	r.contains(r.on(r.door).run(r.printed("journalctl")), "theft")

	r.run(r.printedIn(security, "Report a vulnerability", "picketd --version"))
	r.until("picket status", "Nothing is wrong")
	r.contains(r.run(r.printedIn(security, "Who is trusted", "picket each")+" host-07 -- echo hello"), "hello")
	openDashboard(r, r.printedIn(security, "Who is trusted", "picket dashboard"))
}

// openDashboard opens the link that a command prints.
func openDashboard(r *reader, command string) {
	ctx, cancel := context.WithTimeout(r.t.Context(), patience)
	cmd := r.command(ctx, command)
	out, err := cmd.StdoutPipe()
	r.must(err)
	r.must(cmd.Start())
	defer cmd.Wait()
	defer cancel()
	line, err := bufio.NewReader(out).ReadString('\n')
	r.must(err)
	response, err := (&http.Client{Timeout: patience}).Get(regexp.MustCompile(`http://\S+`).FindString(line))
	r.must(err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		r.t.Errorf("the dashboard responds with %s", response.Status)
	}
}

func stolenAdmin(r *reader) {
	r.write("added.yaml", strings.NewReplacer("web", "added", "host-07", "host-02").Replace(webManifest))
	r.with("PICKET_KUBECONFIG=ana.kubeconfig").run(`picket apply -f added.yaml && picket create secret generic added
		picket patch daemonset web -p '{"spec": {"template": {"spec": {"hostNetwork": false}}}}'`)
	r.run(r.printedIn(theft, "A kubeconfig is stolen", "pki revoke"))

	r.contains(r.exits(1, r.printed("picket diff")), "hostNetwork: true")
	r.contains(r.run(r.printed("picket get all")), "daemonset.apps/added", "secret/added", "node/host-07")
	r.run("picket delete daemonset/added secret/added && picket apply -f manifests/")
	replaceDisk(r, r.hosts[1])
	reissue(r, r.hosts...)
	replaceGossipKeys(r)
	r.run(r.printed("picket diff"))
	r.until("! "+r.printed("picket get all")+" | grep added", "")
	r.isRefused("ana.kubeconfig")
	r.webRuns()
}

func stolenAuthority(r *reader) {
	const heading = "Replace the CA"
	r.run("cp ana.kubeconfig old.kubeconfig")
	old := r.identity(r.plain)
	r.run(r.printedIn(certificatesDoc, heading, "--begin"))
	r.copy("picket-fleet/ca.crt", r.hosts...)
	followRotation(r, "picket-fleet", r.printedIn(certificatesDoc, heading, "# again"), "is the only CA")
	r.waitUntilDoors(false, old)
	r.isRefused("old.kubeconfig")
	r.webRuns()

	// An authority of rotate-ca is not that of a new fleet.
	backUpWithKey(r)
	reinstallAll(r, func(h *lab.Host) {
		r.run(r.forHost(h, r.printedIn(certificatesDoc, "Issue a new host certificate", "pki host")))
	})
}

// followRotation does what picket pki rotate-ca prints, until it prints a text.
func followRotation(r *reader, dir, command, end string) {
	done := map[string]bool{}
	labtest.Eventually(r.t, patience, "rotate-ca prints "+end, func() error {
		out := r.run(command)
		if strings.Contains(out, end) {
			return nil
		}
		command = suggested(out, "rotate-ca")[0]
		r.contains(command, "--kubeconfig=ana.kubeconfig")
		if step, _, found := strings.Cut(out, "Copy it to"); found && !done[step] {
			done[step] = true
			r.copy(dir+"/ca.crt", r.hosts...)
		}
		for _, issue := range append(suggested(out, "pki user"), suggested(out, "pki host")...) {
			if done[issue] {
				continue
			}
			done[issue] = true
			r.run(issue)
			if h, err := r.lab.Host(strings.Fields(issue)[3]); err == nil {
				r.copy("hosts/"+h.Name+"/*", h)
			}
		}
		return errors.New(out)
	})
}

func stolenRenewalKey(r *reader) {
	doors := r.hosts[:2]
	distribute := func() *pki.Renewer {
		r.copy("picket-fleet/ca.crt", r.hosts...)
		trusted := strings.Join(r.identity(r.door).Trusted(), ",")
		r.waitForAnnotation(pki.AnnotationAuthorities, func(*lab.Host) string { return trusted })
		r.copy("picket-fleet/renew.key", doors...) // after the doors have found that their old key does not match
		renewer, err := pki.ReadRenewer(r.path("picket-fleet"))
		r.must(err)
		return renewer
	}
	r.run(r.printedIn(certificatesDoc, "Turn on automatic renewal", "pki renewer"))
	stolen := distribute()
	reissue(r, r.hosts...)
	r.run(r.addressed("picket pki host host-07 --address=10.0.0.7 --validity=30m --dir=picket-fleet --out=expiring"))
	renewed := renew(r, stolen, "expiring")
	r.waitUntilDoors(true, renewed)

	r.run(r.printed("--replace"))
	replacement := distribute()
	r.run(r.printed("pki user"))
	r.waitUntilDoors(false, renewed)
	r.waitUntilDoors(true, renew(r, replacement, "expiring"))
	r.run(`picket --kubeconfig=ana.kubeconfig get nodes
		sed -n 's/.*certificate-authority-data: *//p' ana.kubeconfig | tr -d '"' | base64 -d | cmp - picket-fleet/ca.crt`)
}

// renew returns the identity in a directory, with a renewed certificate.
func renew(r *reader, renewer *pki.Renewer, dir string) *pki.Identity {
	id, err := pki.ReadIdentity(r.path(dir), time.Now())
	r.must(err)
	cert, err := renewer.Renew(id.Certificate.Leaf, time.Now())
	r.must(err)
	id.Certificate.Certificate, id.Certificate.Leaf = [][]byte{cert.Raw}, cert
	return id
}
