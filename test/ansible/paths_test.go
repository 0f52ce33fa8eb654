//go:build ansible

package ansible

import (
	"regexp"
	"slices"
	"strings"
)

// pathMode is the mode of the paths that match a pattern.
type pathMode struct{ mode, pattern string }

// covers reports whether the row is about a path. The first letter of a mode is the type of the file.
func (row pathMode) covers(path, mode string) bool {
	return mode[0] == row.mode[0] && regexp.MustCompile("^("+row.pattern+")$").MatchString(path)
}

// pathModes lists every path that the package, the agent and the role create, except those inside a directory that only root can open. All
// paths belong to root.
var pathModes = []pathMode{
	// The package
	{"-rwxr-xr-x", `/usr/bin/picket(d|-logger)?`},
	{"-rw-r--r--", `/usr/(lib|share)/.*|/var/cache/picket_.*[.]deb`},
	{"drwxr-xr-x", `/usr/(lib|share)/.*`},
	{"lrwxrwxrwx", `/usr/share/doc/picket/.*`},

	// The configuration
	{"drwxr-xr-x", `/etc/picket`},
	{"drwx------", `/etc/picket/(manifests[.]d|pki)`},
	{"-rw-------", `/etc/picket/(picketd[.]yaml|state[.]key|manifests[.](ansible|confidential|rendered|d[.]origin))`},

	// The data
	{"drwx------", `/var/lib/picket(-volumes)?`},
	{"drwxr-xr-x", `/run/picket`},
	{"srw-rw----", `/run/picket/picket[.]sock`},
	{"-rw-------", `/run/picket/forwarding-ipv[46][.]json`},
	{"drwx--x--x", `/run/picket/pods`},
	{"drwx------", `/run/picket/(attach|exec|exits|gateways|pods/[0-9a-f-]+)`},

	// The logs
	{"-rw-r-----", `/var/log/pods/.*[.]log`},
	{"drwxr-xr-x", `/var/log/pods(/.*)?|/var/log/containers`},
	{"lrwxrwxrwx", `/var/log/containers/.*[.]log`},
}

// listPaths prints the mode, the owner and the name of picket's paths.
const listPaths = `format='%M %u:%g %p\n'
	dpkg --listfiles picket | grep -v '^/etc/picket' | grep picket | xargs -d '\n' sh -c 'find "$@" -maxdepth 0 -printf "$0"' "$format"
	find /etc/picket* /var/lib/picket* /run/picket* /var/cache/picket* /var/log/pods /var/log/containers \
		-printf "$format" -type d ! -perm /077 -prune`

// checkPaths compares the paths of a door and a plain host with pathModes, while a pod with a named volume runs.
func (f *fleet) checkPaths() {
	f.t.Helper()
	door := f.machines[0]
	plain := f.machines[2]

	door.Run("install -d -m 755 /var/lib/picket-volumes && chmod 755 /etc/picket/manifests.d") // as an earlier release has left them
	door.Run("systemctl restart picketd")
	door.Eventually("picket create daemonset stateful -v data:/data --stop-timeout=0 --pull=never busybox sleep 9999")
	door.Run("picket rollout status ds/stateful --timeout=120s")

	unused := slices.Clone(pathModes)
	for line := range strings.Lines(door.Run(listPaths) + plain.Run(listPaths)) {
		mode, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		owner, path, _ := strings.Cut(rest, " ")

		i := slices.IndexFunc(pathModes, func(row pathMode) bool { return row.covers(path, mode) })
		switch {
		case i < 0:
			f.t.Errorf("%s is not listed; it has the mode %s", path, mode)
		case mode != pathModes[i].mode || owner != "root:root":
			f.t.Errorf("%s has the mode %s and the owner %s, want %s and root:root", path, mode, owner, pathModes[i].mode)
		default:
			unused = slices.DeleteFunc(unused, func(row pathMode) bool { return row == pathModes[i] })
		}
	}
	if len(unused) > 0 {
		f.t.Errorf("no path has these modes: %v", unused)
	}

	door.Run("picket delete ds/stateful")
}
