package createcmd

import (
	"fmt"
	"regexp"
	"runtime/metrics"
	"strings"
	"testing"
)

func TestInputBeyondALimitIsRefused(t *testing.T) {
	const service = "services: {a: {image: i}}\n"
	repeated := func(count int, format string) string {
		var text strings.Builder
		for i := range count {
			fmt.Fprintf(&text, format, i+1, i)
		}
		return text.String()
	}
	services := func(count int, keys string) string {
		return "services:\n  s0: {image: i}\n" + repeated(count, "  s%[1]d: {image: i, "+keys+"}\n")
	}
	nested := strings.Repeat("${A:-", 20_000) + strings.Repeat("}", 20_000)
	large := "A=" + strings.Repeat("a", 1_000_000)
	aliases := "x-0: &a0 [a, a]\n" + repeated(40, "x-%d: &a%[1]d [*a%d, *a%[2]d]\n") + service
	variables := "V0=0123456789\n" + repeated(40, "V%d=${V%d}${V%[2]d}\n")
	tenfold := func(file string) string { return "include: [" + strings.Repeat(file+",", 10) + "]" }
	for want, files := range map[string]map[string]string{
		"compose.yaml.*anchor contains itself":   {"compose.yaml": "x-a: &a {<<: *a}\n" + service},
		"compose.yaml.*aliases expanded":         {"compose.yaml": aliases},
		"included.yaml.*aliases expanded":        {"compose.yaml": "include: [sub/included.yaml]", "sub/included.yaml": aliases},
		"base.yaml.*aliases expanded":            {"compose.yaml": "services: {b: {extends: {file: base.yaml, service: a}}}", "base.yaml": aliases},
		"more than 200 times":                    {"compose.yaml": tenfold("a"), "a": tenfold("b"), "b": tenfold("c"), "c": tenfold("d"), "d": service},
		"Remove a cycle":                         {"compose.yaml": "include: [compose.yaml]"},
		`^.env: .* variables expanded .* 12 MiB`: {"compose.yaml": service, ".env": variables},
		"app.env: .* 12 MiB":                     {"compose.yaml": "services: {a: {image: i, env_file: app.env}}", "app.env": variables},
		"services.a.command: .* 64 MiB": {
			"compose.yaml": "services: {a: {image: i, command: '" + strings.Repeat("$A", 9000) + "'}}", ".env": "A=" + strings.Repeat("a", 500_000),
		},
		"quoted.env: .* 12 MiB": {
			"compose.yaml": "services: {a: {image: i, env_file: quoted.env}}", "quoted.env": "V0=0123456789\n" + repeated(40, "V%d=\"\nZ=${V%d}${V%[2]d}\"\n"),
		},
		"nested.yaml.*anchor contains itself": {
			"compose.yaml": "include: [sub/a.yaml]", "sub/a.yaml": "include: ['${F}']", "sub/.env": "F=nested.yaml", "sub/nested.yaml": "x-a: &a {<<: *a}\n" + service,
		},
		"services.a.ports: .*5000 ports":         {"compose.yaml": "services: {a: {image: i, ports: ['1-65535:1-65535']}}"},
		"services.a.label_file":                  {"compose.yaml": "services: {a: {image: i, label_file: /dev/zero}}"},
		"limit of 3 MiB":                         {"compose.yaml": service + strings.Repeat("# a comment\n", 300_000)},
		"more than 50000 items":                  {"compose.yaml": service + "x-a: [" + strings.Repeat("1,", 100_000) + "]"},
		"compose.yaml:3.*tab":                    {"compose.yaml": "services:\n  a:\n\timage: i\n"},
		"services.s1.command: .*fewer defaults":  {"compose.yaml": services(1, "command: '"+nested+"'")},
		"services.s1.ports: .*fewer defaults":    {"compose.yaml": services(1, "ports: ['"+nested+"']")},
		"services.s1.user: .*fewer defaults":     {"compose.yaml": "x-a: !reset {a: 1, a: 2}\n" + services(1, "user: '"+nested+"'")},
		"services.s1.hostname: .*fewer defaults": {"compose.yaml": services(1, "1: !reset null, hostname: '"+nested+"'")},
		"compose.yaml: line 2: mapping key":      {"compose.yaml": service + service},
		"^.env: .*fewer defaults":                {"compose.yaml": service, ".env": "B=" + nested},
		"escaped.env: .*fewer defaults": {
			"compose.yaml": services(1, "env_file: escaped.env"), "escaped.env": `B="` + strings.ReplaceAll(nested, "$", `\0044`) + `"`,
		},
		"50000 dollar signs":                  {"compose.yaml": services(1, "user: '"+strings.Repeat("$A", 200_000)+"'")},
		"line 2: .*more than 1000 services":   {"compose.yaml": services(6000, "tty: true")},
		"b: the project .*1000 services":      {"compose.yaml": "include: [b]", "b": services(600, "") + "---\n" + strings.ReplaceAll(services(600, ""), " s", " t")},
		"more than 2000 keys":                 {"compose.yaml": service + "x-a:\n" + repeated(6000, "  a%d: %d\n")},
		"100 YAML documents":                  {"compose.yaml": strings.Repeat(service+"---\n", 600)},
		"merges copy more than 500000":        {"compose.yaml": services(900, "dns: [a, b, c, d, e]") + strings.Repeat("---\n"+service, 90)},
		"100000 values with its ports":        {"compose.yaml": services(10, "ports: ['1-5000:1-5000']")},
		"larger than 12 MiB with its":         {"compose.yaml": services(20, "environment: [A]"), ".env": large},
		"12 MiB with its variables, include":  {"compose.yaml": strings.Replace(services(20, "extends: s0"), "i}", "$A}", 1), ".env": large},
		"name: the name is longer":            {"compose.yaml": "name: $A\n" + service, ".env": large},
		"services.s1.entrypoint: .*as a list": {"compose.yaml": services(1, "entrypoint: $A"), ".env": large},
		"100000 chains":                       {"compose.yaml": services(500, "depends_on: [s%[2]d]")},
		"more than 1000 mounts":               {"compose.yaml": services(1, "tmpfs: ["+repeated(1001, "/%d/%d,")+"]")},
		"uses.env: .* 12 MiB":                 {"compose.yaml": services(1, "env_file: uses.env"), ".env": large, "uses.env": "B=" + strings.Repeat("$A", 9000)},
		"large.conf: .* 12 MiB":               {"compose.yaml": services(20, "volumes: ['./large.conf:/a:ro']"), "large.conf": large},
		"100000 lines":                        {"compose.yaml": services(3, "env_file: e"), "e": strings.Repeat("\n", 100_000)},
		"converted objects are larger":        {"compose.yaml": services(11, "env_file: e"), "e": large},
		"commands in strings are longer":      {"compose.yaml": services(20, "command: $A"), ".env": large[:60_000]},
		"only CR":                             {"compose.yaml": service, ".env": "A=1\rB=2"},
	} {
		allocated := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
		metrics.Read(allocated)
		before := allocated[0].Value.Uint64()
		_, _, err := convertIn(t, files, "--from-compose=compose.yaml")
		metrics.Read(allocated)
		if used := allocated[0].Value.Uint64() - before; err == nil || !regexp.MustCompile(want).MatchString(err.Error()) || used > 256<<20 {
			t.Errorf("want %q, got %.300v after %d MiB of allocations", want, err, used>>20)
		}
	}
}
