//go:build packages

package packaging

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// repositories are those of the packages in dist, signed and served. Clients keep their files in dir.
type repositories struct {
	t        *testing.T
	dir, url string
}

func serveRepositories(t *testing.T) repositories {
	t.Helper()
	dir := t.TempDir()
	server := httptest.NewServer(http.FileServer(http.Dir(filepath.Join(dir, "www"))))
	t.Cleanup(server.Close)
	r := repositories{t, dir, server.URL}
	t.Cleanup(func() { _, _ = r.try("gpgconf --kill gpg-agent") }) // that of GNUPGHOME
	r.run(`mkdir -m 700 gpg www && cp "$SOURCE"/dist/*.deb "$SOURCE"/dist/*.rpm www
		gpg --batch --passphrase '' --quick-generate-key picket-packages rsa2048 sign never
		export SOURCE_DATE_EPOCH=$(stat --format=%Y "$SOURCE"/dist/rpm/*.rpm | head -n 1)
		SIGNING_KEY=picket-packages "$SOURCE"/packaging/repositories www`)
	return r
}

func (r repositories) try(script string) (string, error) {
	source, err := filepath.Abs("..")
	if err != nil {
		return "", err
	}
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = r.dir
	cmd.Env = append(os.Environ(), "SOURCE="+source, "GNUPGHOME="+r.dir+"/gpg", "APT_CONFIG="+r.dir+"/apt.conf", "no_proxy=127.0.0.1", "LC_ALL=C")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (r repositories) run(script string) {
	r.t.Helper()
	if out, err := r.try(script); err != nil {
		r.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func (r repositories) fail(script, message string) {
	r.t.Helper()
	if out, err := r.try(script); err == nil || !strings.Contains(out, message) {
		r.t.Errorf("%s: want a failure with %q: %v\n%s", script, message, err, out)
	}
}

// configure writes the block of docs/design/installation.md that begins with first to a file.
func (r repositories) configure(file, first string) {
	r.t.Helper()
	text := strings.NewReplacer("URL", r.url, "/etc/picket.asc", r.dir+"/www/picket.asc").Replace(documented(r.t, first))
	r.write(file, text+"\n")
}

func TestRepositoryWithApt(t *testing.T) {
	r := serveRepositories(t)
	r.run(`for kind in apt rpm; do diff --recursive --exclude=InRelease --exclude='*.asc' "$SOURCE/dist/$kind" www/$kind; done`) // reproducible

	// With its own Dir, apt reads neither the configuration nor the sources of this machine.
	r.run(`mkdir -p etc/apt/apt.conf.d etc/apt/preferences.d var/lib/apt/lists/partial var/cache/apt/archives/partial
		echo "Dir \"$PWD\"; APT::Sandbox::User root; APT::Update::Error-Mode any;" >apt.conf`)
	r.configure("etc/apt/sources.list", "deb [signed-by")
	r.run("apt-get update && apt-get download picket && cmp picket_*.deb www/picket_*_$(dpkg --print-architecture).deb")
	for _, file := range []string{
		"doc/picket/README.md", "doc/picket/docs/alerts.md", "doc/picket/configs/examples/hello.yaml", "picket/examples/hello.yaml",
		"picket/examples/overrides/greeter.yaml",
		"picket/examples/host/logs-otlp.yaml", "picket/ansible-collection.tar.gz",
		"picket/picket-rules.yml", "picket/grafana-dashboard.json",
	} {
		r.run("[ -e contents ] || dpkg-deb --contents picket_*.deb >contents; grep ' ./usr/share/" + file + "$' contents")
	}

	const update = "find var/lib/apt/lists -type f -delete; apt-get update"
	r.fail("sed -i 's/^Label: picket/Label: other/' www/apt/InRelease; "+update, "BADSIG")
	r.fail("rm www/apt/InRelease; "+update, "is not signed")
	r.run("sed -i 's/signed-by=[^]]*/trusted=yes/' etc/apt/sources.list; " + update + "; apt-cache show picket")

	r.fail(`SIGNING_KEY=typo "$SOURCE"/packaging/repositories www`, "SIGNING_KEY: gpg has no secret key")
}

// dnf has its own configuration and root. That root has no shell for the scripts of packages.
const dnf = `dnf --assumeyes --config=dnf.conf --installroot="$PWD/root" --releasever=1 --setopt=reposdir="$PWD/repos" \
	--setopt=tsflags=noscripts --setopt=skip_if_unavailable=false `

func TestRepositoryWithDnf(t *testing.T) {
	r := serveRepositories(t)
	r.offerRPMs(rhel9)
	r.configure("repos/picket.repo", "[picket]")
	r.run(dnf + "install picket; root/usr/bin/picketd --version; cd root/usr/share; test -s picket/picket-rules.yml; test -s doc/picket/docs/alerts.md")
	r.fail("rm -r root; echo >>www/rpm/repodata/repomd.xml; "+dnf+"install picket", "Bad GPG signature")
}
