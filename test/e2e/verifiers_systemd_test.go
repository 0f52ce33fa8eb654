//go:build realhost

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"golang.org/x/crypto/bcrypt"

	"github.com/picketd/picket/internal/testkit/sandbox"
	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/recipes"
)

const (
	privateRegistry = "registry.test:5000"
	// privateSite starts a registry with a login and a private CA, and a proxy. Only the proxy resolves the names of the servers, and only
	// containerd has its address.
	privateSite = `
		echo '127.0.0.1 registry.test example.com' >/run/proxy.hosts
		printf 'Listen 127.0.0.1\nPort 3128\nLogFile "/run/proxy.log"\nLogLevel Connect\n' >/run/proxy.conf
		systemd-run --quiet --property=BindReadOnlyPaths=/run/proxy.hosts:/etc/hosts /files/tinyproxy -d -c /run/proxy.conf
		systemd-run --quiet /files/docker-registry serve /files/registry.yaml
		mkdir -p /etc/systemd/system/containerd.service.d /etc/containerd/certs.d/registry.test:5000
		printf '[Service]\nEnvironment=HTTPS_PROXY=http://127.0.0.1:3128\n' >/etc/systemd/system/containerd.service.d/proxy.conf
		printf 'server = "https://registry.test:5000"\nca = "/files/ca.crt"\n' >/etc/containerd/certs.d/registry.test:5000/hosts.toml`
	registryConfig = `version: 0.1
storage: {filesystem: {rootdirectory: /run/registry}}
auth: {htpasswd: {realm: test, path: /files/htpasswd}}
http: {addr: "127.0.0.1:5000", tls: {certificate: /files/registry.crt, key: /files/registry.key}}
`
	privateCA = `new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 2'
		$new -subj /CN=ca -keyout ca.key -out ca.crt 2>&1
		$new -subj /CN=registry -keyout registry.key -out registry.crt -CA ca.crt -CAkey ca.key -addext subjectAltName=DNS:registry.test 2>&1`
	asSigner = `mkdir -p /run/signer; cd /run/signer
		export HOME=$PWD DOCKER_CONFIG=/files/login SSL_CERT_FILE=/files/ca.crt HTTPS_PROXY=http://127.0.0.1:3128 COSIGN_PASSWORD=
		`
	// privateDaemon takes the tag.
	privateDaemon = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: app, annotations: {}}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 1
      containers: [{name: app, image: "registry.test:5000/app:%s", command: [sleep, "3600"]}]
`
)

// Under the package's unit, the manual's verifier, OpenID Connect and wave checks work on a host whose pulls need a login, a private CA
// and containerd's proxy.
func TestRealCosignUnderSystemd(t *testing.T) {
	cosign := providedPath(t, "PICKET_COSIGN", "cosign: run make cosign-test")
	servers := providedPath(t, "PICKET_REGISTRY", "the directory that scripts/registry prints")
	t.Parallel()
	h := bootPrivateHost(t, cosign, servers+"/docker-registry", servers+"/tinyproxy")
	h.Run(t, asSigner+h.documented("cosign generate-key-pair")+"\ninstall -D -t /etc/picket cosign.pub")
	sign := func(command, tag string) { h.Run(t, asSigner+strings.ReplaceAll(command, "IMAGE@DIGEST", h.push(tag))) }
	sign(h.documented("cosign sign "), "signed")
	sign(h.documented("cosign sign "), "with-secret")
	const attest = "cosign attest --signing-config signing-config.json --trusted-root trusted-root.json --predicate predicate.json IMAGE@DIGEST --key "
	h.Run(t, asSigner+"echo {} >predicate.json; cosign generate-key-pair --output-key-prefix other")
	const signAsEarlier = "cosign sign --key cosign.key --use-signing-config=false --tlog-upload=false --new-bundle-format=false IMAGE@DIGEST"
	sign(signAsEarlier, "earlier-format")
	sign(signAsEarlier+"; "+attest+"other.key; "+h.documented("cosign sign "), "signed-again")
	sign(attest+"cosign.key", "attested")
	h.push("unsigned")

	h.write("verifier", h.documented("#!/bin/sh")+"\n")
	h.Run(t, `install -D -m 644 /files/verifier /etc/picket/verifiers/cosign
		install -D -t /root/.docker /files/login/config.json
		echo 'runtime: {imageVerifiers: /etc/picket/verifiers}' >/etc/picket/picketd.yaml
		systemctl daemon-reload && systemctl start picketd`)
	warnings := h.Run(t, "picketd check 2>&1; chmod +x /etc/picket/verifiers/cosign")
	if !strings.Contains(warnings, "verifiers/cosign in runtime.imageVerifiers is not an executable file") {
		t.Errorf("picketd check misses a verifier that is not executable: %s", warnings)
	}

	const deploy = "picket apply -f /files/app.yaml --wait --timeout=60s"
	for _, tag := range []string{"signed", "earlier-format", "signed-again"} {
		h.write("app.yaml", fmt.Sprintf(privateDaemon, tag))
		h.Run(t, deploy)
	}

	// The host's login is outdated, and the pod has a pull secret.
	h.write("outdated.json", dockerLogin("outdated"))
	h.write("app.yaml", fmt.Sprintf(privateDaemon, "with-secret")+"      imagePullSecrets: [{name: login}]\n")
	h.Run(t, "cp /files/outdated.json /root/.docker/config.json; picket create secret docker-registry login --from-file=/files/login/config.json")
	h.Run(t, deploy+"; cp /files/login/config.json /root/.docker")

	h.checkOtherConnections(fmt.Sprintf(privateDaemon, "with-secret"))

	const tasks = "ctr --namespace picket tasks list | grep RUNNING"
	before := h.Run(t, tasks)
	h.write("app.yaml", fmt.Sprintf(privateDaemon, "unsigned"))
	h.Run(t, "picket apply -f /files/app.yaml")
	h.Until(t, `picket why ds/app | tr -s ' \n' ' ' | grep 'rejected image (exit code 1): error during command execution: no signatures found'`)
	h.Run(t, `journalctl --unit=picketd | grep 'a verifier rejected an image.*stderr=.*Error: no signatures found'`)
	h.write("app.yaml", fmt.Sprintf(privateDaemon, "attested"))
	h.Run(t, "picket apply -f /files/app.yaml")
	h.Until(t, `picket why ds/app | tr -s ' \n' ' ' | grep 'has an attestation, but no signature'`)
	if now := h.Run(t, tasks); now != before {
		t.Errorf("an unsigned image has restarted containers: %s, then %s", before, now)
	}
	h.Until(t, `test -z "$(ls /run/picket/verifiers)"`)
	h.Run(t, "grep --quiet 'CONNECT registry.test' /run/proxy.log")
	h.Nothing(t, "grep CONNECT.*HTTP/ /run/proxy.log | grep -v -e registry.test -e example.com")
}

// privateHost has systemd, the package's unit and the servers of privateSite.
type privateHost struct {
	labtest.Container
	t     *testing.T
	files string
}

func bootPrivateHost(t *testing.T, programs ...string) privateHost {
	h := privateHost{t: t, files: t.TempDir()}
	labtest.Exec(t, "cp", append([]string{"-r", "--target-directory", h.files, "../../systemd"}, programs...)...)
	labtest.Exec(t, "cp", "-r", labtest.Programs(t), h.files+"/bin")
	labtest.Output(t, h.files, "sh", "-ec", privateCA)
	hash, err := bcrypt.GenerateFromPassword([]byte("hunter2"), bcrypt.MinCost)
	h.must(err)
	h.write("htpasswd", "ana:"+string(hash)+"\n")
	h.write("login/config.json", dockerLogin("hunter2"))
	h.write("registry.yaml", registryConfig)
	h.Container = labtest.BootContainer(t, h.files, labtest.Disk{})
	h.Run(t, "ln -s /files/bin/* /files/cosign /usr/local/bin; cp -r /files/systemd/. /lib/systemd/system"+privateSite)
	h.Until(t, "test $(ss --no-header --listening --tcp 'sport = 3128 or sport = 5000' | wc -l) = 2")
	return h
}

func dockerLogin(password string) string {
	return fmt.Sprintf(`{"auths": {%q: {"auth": %q}}}`, privateRegistry, base64.StdEncoding.EncodeToString([]byte("ana:"+password)))
}

func (h privateHost) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// write creates a file below /files.
func (h privateHost) write(file, text string) {
	h.t.Helper()
	path := filepath.Join(h.files, file)
	h.must(os.MkdirAll(filepath.Dir(path), 0o755))
	h.must(os.WriteFile(path, []byte(text), 0o644))
}

func (h privateHost) documented(first string) string {
	h.t.Helper()
	block, err := recipes.Block(verifiersPage, first)
	h.must(err)
	return block
}

// push creates an image, and returns its name with the digest.
func (h privateHost) push(tag string) string {
	h.t.Helper()
	image, err := runtimetest.Image{Files: map[string]runtimetest.File{"/version": {Content: []byte(tag)}}}.Build()
	h.must(err)
	ca, err := os.ReadFile(h.files + "/ca.crt")
	h.must(err)
	trusted := &tls.Config{RootCAs: x509.NewCertPool()}
	trusted.RootCAs.AppendCertsFromPEM(ca)
	transport := &http.Transport{DialContext: sandbox.Dialer(h.NetworkNamespace(), "tcp", "127.0.0.1:5000"), TLSClientConfig: trusted}
	defer transport.CloseIdleConnections()
	ref := name.MustParseReference(privateRegistry + "/app").Context().Tag(tag)
	h.must(remote.Write(ref, image, remote.WithTransport(transport), remote.WithAuth(&authn.Basic{Username: "ana", Password: "hunter2"})))
	digest, err := image.Digest()
	h.must(err)
	return privateRegistry + "/app@" + digest.String()
}

// checkOtherConnections checks that the requests for an issuer and for Prometheus arrive at a server behind the proxy, whose CA the system
// gets while picketd runs. manifest is that of the running DaemonSet.
func (h privateHost) checkOtherConnections(manifest string) {
	var requested sync.Map
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requested.Store(r.URL.Path, true)
		http.NotFound(w, r)
	}))
	h.must(server.Listener.Close())
	h.must(runtimetest.InNetwork(h.NetworkNamespace(), func() (err error) {
		server.Listener, err = net.Listen("tcp", "127.0.0.1:443")
		return err
	}))
	server.StartTLS() // with a certificate for example.com
	h.t.Cleanup(server.Close)
	h.write("new-ca.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	h.write("servers.yaml", `prometheus: {url: "https://example.com"}
oidc: {issuers: [{url: "https://example.com", audience: picket, rules: [{role: viewer, claims: {groups: ops}}]}]}
`)
	const check = `annotations: {picket.io/waves: "50%", picket.io/wave-soak: 1m, picket.io/wave-check: 'up{node="$(NODE)"}'}`
	h.write("checked.yaml", strings.Replace(manifest, "annotations: {}", check, 1))
	h.Run(h.t, `cat /files/new-ca.crt >>/etc/ssl/certs/ca-certificates.crt
		cat /files/servers.yaml >>/etc/picket/picketd.yaml
		systemctl reload picketd
		picket check -f /files/checked.yaml || true # the server is not Prometheus`)
	for _, path := range []string{"/.well-known/openid-configuration", "/api/v1/query"} {
		labtest.Eventually(h.t, 20*time.Second, "the request for "+path, func() error {
			if _, ok := requested.Load(path); !ok {
				return errors.New("it has not arrived")
			}
			return nil
		})
	}
}
