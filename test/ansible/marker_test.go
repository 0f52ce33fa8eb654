//go:build ansible

package ansible

import (
	"encoding/base64"
	"strings"
)

// checkMarker lets web print a Secret in its log, its probe and its termination message. Only a failed run may show it, as a quoted log.
func (f *fleet) checkMarker() {
	const marker = "m4rker-of-a-secret"
	encoded := base64.StdEncoding.EncodeToString([]byte(marker))
	good := f.shell("cat prod/manifests/web.yaml")
	printing := strings.NewReplacer(
		"envFrom: [", "readinessProbe: {exec: {command: [sh, -c, 'echo $password']}, periodSeconds: 1}\n          envFrom: [{secretRef: {name: db}}, ",
		"'[ $MODE", "'echo $password | tee /dev/termination-log; [ $MODE",
	).Replace(good)
	f.write("prod/manifests/db.yaml", secretManifest("db", marker))
	f.write("prod/manifests/web.yaml", printing)
	f.refuseOutput(f.push("--diff", "-vvv"), marker, encoded)

	f.write("prod/manifests/web.yaml", strings.Replace(printing, "= good", "= best", 1))
	out := f.failSite("RolledBack", onlyManifests, "--diff")
	f.matchOutput(out, `(?m)^  \| `+marker+`$`)
	f.refuseOutput(strings.ReplaceAll(out, "\n  | "+marker+"\n", "\n"), marker, encoded)

	f.write("prod/manifests/web.yaml", good)
	f.shell("rm prod/manifests/db.yaml")
	f.refuseOutput(f.push("--diff", "-vvv", prune), marker, encoded)
}
