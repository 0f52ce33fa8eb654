package manifest

import (
	"strings"
	"testing"
)

func TestHabitsFromDocker(t *testing.T) {
	const volumes = "      volumes: [{name: v, configMap: {name: c}}]\n---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: c}, data: {Caddyfile: a}}\n"
	for fields, want := range map[string]string{
		"command: [--path.rootfs=/host]":                                    "command[0]: \"--path.rootfs=/host\" would be the program",
		"command: [agent --verbose]":                                        "write each word as an item",
		"args: [--config /etc/a]":                                           "args[0]: \"--config /etc/a\" is a single argument",
		"args: ['--id=${ID}'], env: [{name: ID, value: a}]":                 "write $(ID)",
		"volumeMounts: [{name: v, mountPath: /etc/exporter.conf}]":          "/etc/exporter.conf would be a directory",
		"volumeMounts: [{name: v, mountPath: /etc/Caddyfile}]":              "/etc/Caddyfile would be a directory",
		"volumeMounts: [{name: v, mountPath: /etc}]":                        "hides all files",
		"volumeMounts: [{name: v, mountPath: /etc/a, subPath: caddyfile}]":  "its keys are: Caddyfile",
		"volumeMounts: [{name: v, mountPath: /a.conf, subPath: Caddyfile}]": "",
		"volumeMounts: [{name: v, mountPath: /etc/conf.d}]":                 "",
		"command: [sh, -ec, '-x $ID'], env: [{name: ID, value: a}]":         "",
		"args: [--level, info, '$(ID)', '$1'], env: [{name: ID, value: a}]": "",
	} {
		file, err := Decode("web.yaml", []byte(webYAML+"      - {name: c, image: i, "+fields+"}\n"+volumes))
		switch got := file.Warnings; {
		case err != nil:
			t.Errorf("%s: %v", fields, err)
		case want == "" && len(got) > 0, want != "" && (len(got) != 1 || !strings.Contains(got[0].String(), want)):
			t.Errorf("%s: got %v, want %q", fields, got, want)
		}
	}
}
