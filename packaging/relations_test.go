//go:build packages

package packaging

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// These tests let dnf and apt resolve picket's dependencies among stand-ins, which have the relations of the published packages.

// rpmWith returns an nfpm configuration for a package with empty programs. nfpm writes "replaces" as Obsoletes.
func rpmWith(name, relations string, programs ...string) string {
	var files []string
	for _, program := range programs {
		files = append(files, fmt.Sprintf("{src: %s.yaml, dst: /usr/bin/%s}", name, program)) // each package has other contents
	}
	return fmt.Sprintf("name: %s\narch: all\nversion: '1'\ncontents: [%s]\n%s\n", name, strings.Join(files, ", "), relations)
}

var (
	commonRPMs = []string{
		rpmWith("bash", "provides: [/bin/sh]"),
		rpmWith("iptables-nft", "provides: [iptables]", "iptables"),
		rpmWith("runc", "provides: [oci-runtime]", "runc"),
		rpmWith("crun", "provides: [oci-runtime]", "crun"),
	}
	dockersRPM = rpmWith("containerd.io", "provides: [containerd]\nreplaces: [containerd, runc]\nconflicts: [containerd, runc]", "containerd", "runc")
	podmanRPM  = rpmWith("podman", "depends: [oci-runtime]", "podman")

	rhel8  = append(slices.Clip(commonRPMs), dockersRPM, rpmWith("podman", "depends: [runc]", "podman"))
	rhel9  = append(slices.Clip(commonRPMs), dockersRPM, podmanRPM)
	fedora = append(slices.Clip(commonRPMs), rpmWith("containerd", "depends: [runc]", "containerd"), podmanRPM)
)

func (r repositories) write(file, text string) {
	r.t.Helper()
	if err := os.WriteFile(filepath.Join(r.dir, file), []byte(text), 0o644); err != nil {
		r.t.Fatal(err)
	}
}

// offerRPMs configures dnf with the repository of a distribution.
func (r repositories) offerRPMs(configurations []string) {
	r.t.Helper()
	r.run(`mkdir repos system && echo [main] >dnf.conf && printf '[system]\nname=system\ngpgcheck=0\nbaseurl=%s\n' "file://$PWD/system" >repos/system.repo`)
	for _, configuration := range configurations {
		r.write(strings.Fields(configuration)[1]+".yaml", configuration)
	}
	r.run(`for file in *.yaml; do "$SOURCE"/scripts/tool nfpm package --config $file --packager rpm --target system; done; createrepo_c --quiet system`)
}

func TestDnfResolvesTheDependencies(t *testing.T) {
	for name, tt := range map[string]struct {
		offered                []string
		installed, flags, want string
	}{
		"RHEL 9":                      {rhel9, "bash", "", "containerd iptables runc"},
		"RHEL 9 with Docker":          {rhel9, "containerd.io", "", "containerd iptables runc"},
		"RHEL 9 with Podman":          {rhel9, "podman crun", "", "containerd crun iptables podman runc"},
		"RHEL 9 with Podman and runc": {rhel9, "podman runc", "", "containerd crun iptables podman runc"},
		"RHEL 8 with Podman":          {rhel8, "podman", "--allowerasing", "containerd iptables runc"},
		"Fedora with Podman":          {fedora, "podman crun", "", "containerd crun iptables podman runc"},
	} {
		t.Run(name, func(t *testing.T) {
			r := repositories{t: t, dir: t.TempDir()}
			r.offerRPMs(tt.offered)
			r.run(dnf + "install " + tt.installed + "; " + dnf + "install " + tt.flags + ` "$SOURCE"/dist/picket-*.$(uname -m).rpm`)
			if got, err := r.try("test -x root/usr/bin/picketd; ls root/usr/bin | grep -v picket | xargs"); err != nil || got != tt.want+"\n" {
				t.Errorf("the host has the programs %q, want picket and %q: %v", got, tt.want, err)
			}
		})
	}
}

// debs has the relations of Debian's, Ubuntu's and Docker's packages.
var debs = map[string]string{
	"iptables":      "",
	"runc":          "",
	"crun":          "",
	"containerd":    "Depends: runc\n",
	"podman":        "Depends: crun | runc (>= 1)\n",
	"docker.io":     "Depends: containerd, iptables\nConflicts: docker-ce\n",
	"containerd.io": "Provides: containerd, runc\nConflicts: containerd, runc\nReplaces: containerd, runc\n",
	"docker-ce":     "Depends: containerd.io, iptables\nConflicts: docker.io\n",
}

// picket gets containerd and runc, and replaces no package that the host has.
func TestAptResolvesTheDependencies(t *testing.T) {
	for installed, want := range map[string]string{
		"":                                   "containerd iptables picket runc",
		"podman crun":                        "containerd iptables picket runc",
		"podman runc":                        "containerd iptables picket",
		"docker.io containerd runc iptables": "picket",
		"docker-ce containerd.io iptables":   "picket",
		"podman crun containerd.io":          "iptables picket",
	} {
		var offered, status string
		for name, relations := range debs {
			stanza := "Package: " + name + "\nVersion: 1\nArchitecture: all\n" + relations
			offered += stanza + "Filename: ./" + name + ".deb\nSize: 1\n\n"
			if slices.Contains(strings.Fields(installed), name) {
				status += stanza + "Status: install ok installed\n\n"
			}
		}
		r := repositories{t: t, dir: t.TempDir()}
		r.write("Packages", offered)
		r.write("status", status)
		got, err := r.try(`mkdir -p etc/apt/apt.conf.d etc/apt/preferences.d var/lib/apt/lists/partial var/cache/apt/archives/partial
			echo "Dir \"$PWD\"; Dir::State::status \"$PWD/status\"; APT::Sandbox::User root;" >apt.conf
			echo "deb [trusted=yes] file:$PWD ./" >etc/apt/sources.list; apt-get update >/dev/null
			apt-get install --simulate "$SOURCE"/dist/picket_*_$(dpkg --print-architecture).deb >plan
			sed -En 's/^Inst (\S+).*/\1/p; /^Remv/p' plan | sort | xargs`)
		if err != nil || got != want+"\n" {
			t.Errorf("on a host with %q, apt installs %q, want %q: %v", installed, got, want, err)
		}
	}
}
