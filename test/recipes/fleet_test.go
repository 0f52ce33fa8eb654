//go:build realhost

package recipes

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

const webManifest = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {kubernetes.io/hostname: host-07}
      hostNetwork: true
      containers:
      - name: web
        image: busybox
        command: [sh, -c, "trap exit TERM; while true; do sleep 60 & wait; done"]
        volumeMounts: [{name: login, mountPath: /login}]
      volumes: [{name: login, secret: {secretName: login}}]
`

// fleet is the fleet of the manual's examples: prod, with the doors host-01 and host-02 and the plain host host-07. Its shell is in the
// directory that has picket-fleet, hosts and the kubeconfigs.
type fleet struct {
	shell
	lab         *labtest.Fleet
	hosts       []*lab.Host // the members
	door, plain *lab.Host
	// password is that of the Secret login, which web uses; token that of the Secret unused.
	password, token string
}

// newFleet returns hosts that do not run and have no certificates.
func newFleet(t *testing.T) *fleet {
	t.Helper()
	f := &fleet{shell: newShell(t).with("PICKET_KUBECONFIG=admin.kubeconfig"), password: rand.Text(), token: rand.Text()}
	f.lab = labtest.NewFleet(t, 7, lab.Options{Config: func(_ int, config map[string]any) {
		config["cluster.name"], config["cluster.join"] = "prod", config["cluster.join"].([]string)[:2]
	}})
	f.door, f.plain = f.lab.Hosts[0], f.lab.Hosts[6]
	f.hosts = []*lab.Host{f.door, f.lab.Hosts[1], f.plain}
	f.run("rm -r " + f.lab.Dir + "/host-*/pki")
	f.write("bin/journalctl", "#!/bin/sh\ntest \"$*\" = '-u picketd' && cat \"$HOST_LOG\"\n")
	return f
}

// create makes the certificates by hand and starts the hosts.
func (f *fleet) create() (output string) {
	f.t.Helper()
	output = f.run(f.addressed(`picket pki init --dir=picket-fleet --cluster=prod
		picket pki host host-01 --address=10.0.0.1 --dir=picket-fleet --out=hosts/host-01
		picket pki host host-02 --address=10.0.0.2 --dir=picket-fleet --out=hosts/host-02
		picket pki host host-07 --address=10.0.0.7 --dir=picket-fleet --out=hosts/host-07 --door=false
		picket pki user ana --role=admin --server=10.0.0.1:9746 --dir=picket-fleet --out=ana.kubeconfig
		picket pki user admin --role=admin --server=10.0.0.1:9746 --dir=picket-fleet --out=admin.kubeconfig`))
	f.start(f.hosts...)
	return output
}

// start copies their files to the hosts and starts them.
func (f *fleet) start(hosts ...*lab.Host) {
	f.t.Helper()
	for _, h := range hosts {
		f.copy("hosts/"+h.Name+"/*", h)
	}
	f.lab.Boot(hosts...)
}

// deploy stores two Secrets and starts a pod on the plain host.
func (f *fleet) deploy() {
	f.t.Helper()
	const secret = "{apiVersion: v1, kind: Secret, metadata: {name: %s}, stringData: {value: %s}}\n"
	f.write("manifests/login.yaml", fmt.Sprintf(secret, "login", f.password))
	f.write("manifests/unused.yaml", fmt.Sprintf(secret, "unused", f.token))
	f.write("manifests/web.yaml", webManifest)
	f.run("picket apply -f manifests/ && picket label node host-07 rack=r7")
	f.webRuns()
}

// webRuns waits until the pod of web runs and has its Secret.
func (f *fleet) webRuns() {
	f.t.Helper()
	f.until("picket exec daemonset/web --host host-07 -- cat /login/value", f.password)
}

var exampleAddress = regexp.MustCompile(`\b10\.0\.0\.(\d)\b`)

// addressed replaces the addresses of the examples with those of the lab.
func (f *fleet) addressed(command string) string {
	return exampleAddress.ReplaceAllStringFunc(command, func(address string) string {
		return f.lab.Hosts[address[len(address)-1]-'1'].Address.String()
	})
}

// forHost returns a command for another host than host-07.
func (f *fleet) forHost(h *lab.Host, command string) string {
	return strings.NewReplacer(f.plain.Name, h.Name, f.plain.Address.String(), h.Address.String()).Replace(command)
}

// pkiDir is /etc/picket/pki of a host.
func pkiDir(h *lab.Host) string { return filepath.Join(h.Dir, "pki") }

// copy copies files to hosts, one after the other as scp does.
func (f *fleet) copy(files string, hosts ...*lab.Host) {
	f.t.Helper()
	for _, h := range hosts {
		f.run(fmt.Sprintf("install -D -m 600 -t %s %s", pkiDir(h), files))
	}
}

// wipe turns a host off and leaves it only its configuration.
func (f *fleet) wipe(h *lab.Host) {
	f.t.Helper()
	f.must(h.Crash())
	f.run("cd " + h.Dir + " && rm -r data pki state.key && rm -rf logs c/root")
}

// identity reads the certificate that a host has now.
func (f *fleet) identity(h *lab.Host) *pki.Identity {
	f.t.Helper()
	id, err := pki.ReadIdentity(pkiDir(h), time.Now())
	f.must(err)
	return id
}

// waitUntilDoors waits until every door accepts or refuses a host's certificate.
func (f *fleet) waitUntilDoors(accept bool, id *pki.Identity) {
	f.t.Helper()
	const key = "Secret/default/login"
	// The server is not verified: only its own decision counts.
	config := &tls.Config{Certificates: []tls.Certificate{id.Certificate}, InsecureSkipVerify: true}
	client := http.Client{Timeout: patience, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	for _, h := range f.hosts {
		if h == f.plain || h.Name == id.Node() {
			continue
		}
		labtest.Eventually(f.t, patience, fmt.Sprintf("%s accepts a certificate of %s: %t", h.Name, id.Node(), accept), func() error {
			url := fmt.Sprintf("https://%s:9746%sfetch", h.Address, cluster.PeerPath)
			response, err := client.Post(url, "", bytes.NewReader(append([]byte{0, byte(len(key))}, key...)))
			if err != nil {
				if !accept && strings.Contains(err.Error(), "remote error: tls") {
					return nil
				}
				return err
			}
			defer response.Body.Close()
			refused := response.StatusCode == http.StatusUnauthorized || response.StatusCode == http.StatusForbidden
			if accept && response.StatusCode == http.StatusOK || !accept && refused {
				return nil
			}
			return errors.New(response.Status)
		})
	}
}

// isRefused waits until the host of a kubeconfig refuses its user.
func (s shell) isRefused(kubeconfig string) {
	s.t.Helper()
	labtest.Eventually(s.t, patience, kubeconfig+" is refused", func() error {
		out, code := s.try("picket get nodes --insecure-skip-tls-verify --kubeconfig=" + kubeconfig)
		if code == 1 && refusal.MatchString(out) {
			return nil
		}
		return errors.New(out)
	})
}

var refusal = regexp.MustCompile(`must be logged in|Unauthorized|revoked|remote error: tls`)

// annotations returns a command that prints an annotation of every Node, as "host-01=value,".
func annotations(key string) string {
	return fmt.Sprintf(`picket get nodes -o jsonpath='{range .items[*]}{.metadata.name}={.metadata.annotations.%s},{end}'`, strings.ReplaceAll(key, ".", `\.`))
}

// waitForAnnotation waits until the fleet has exactly its members, each with a value of an annotation.
func (f *fleet) waitForAnnotation(key string, value func(*lab.Host) string) {
	f.t.Helper()
	want := ""
	for _, h := range f.hosts {
		want += h.Name + "=" + value(h) + ","
	}
	labtest.Eventually(f.t, patience, key+" is "+want, func() error {
		out, _ := f.on(f.door).try(annotations(key))
		if out == want {
			return nil
		}
		return errors.New(out)
	})
}

// checkRoles checks that the fleet is healthy, that every host has its role, and that the Secrets are protected.
func (f *fleet) checkRoles() {
	f.t.Helper()
	for _, h := range f.hosts {
		if door := f.identity(h).Door(); door != (h != f.plain) {
			f.t.Fatalf("%s has changed its role: door is %t", h.Name, door)
		}
	}
	f.waitForAnnotation(pki.AnnotationDoor, func(h *lab.Host) string { return strconv.FormatBool(h != f.plain) })
	f.until("picket status", "Nothing is wrong")
	f.checkDisks(f.token, f.hosts)
	if slices.Contains(f.hosts, f.plain) {
		f.contains(f.on(f.plain).exits(1, "picket get secret unused"), "not found")
	}
}

// checkDisks checks that no file of the hosts shows a value.
func (s shell) checkDisks(value string, hosts []*lab.Host) {
	s.t.Helper()
	for _, h := range hosts {
		labtest.Eventually(s.t, patience, "the files of "+h.Name+" can be read", func() error { // a file may be removed during the search
			files, code := s.try(Search(value, h.Dir))
			if code == 0 && files != "" {
				s.t.Fatalf("a Secret is readable on the disk of %s:\n%s", h.Name, files)
			}
			if code == 0 {
				return nil
			}
			return errors.New(files)
		})
	}
}

// remove notes that a host is no longer a member.
func (f *fleet) remove(h *lab.Host) {
	f.hosts = slices.DeleteFunc(f.hosts, func(member *lab.Host) bool { return member == h })
}
