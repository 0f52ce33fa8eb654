package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

const picketConfig = `cluster:
  name: compare
  bind: %[1]s:9745
  join: [%[2]s:9745, %[3]s:9745]
  gossipKeys: /etc/picket/pki/gossip.keys
api:
  listen: %[1]s:9746
  pki: /etc/picket/pki
runtime:
  containerLogMaxFiles: ` + keptLogFiles + "\n"

// picket runs with its default settings, but keeps all logs. All hosts are doors, which do more work than plain hosts.
type picket struct {
	daemonSets
	protection protection
}

const checkedProject = `name: %[1]s
services:
  %[1]s:
    image: %[2]s
    pull_policy: never
    network_mode: host
    command: %[3]s
    volumes: ["%[4]s:%[4]s"]
    healthcheck: {test: %[5]q, interval: 1s, timeout: 1s, retries: 3}
`

// create deploys a daemon with a health check from a compose file.
func (p *picket) create(ctx context.Context, daemon, record string) error {
	if !p.protection.checked {
		return p.daemonSets.create(ctx, daemon, record)
	}
	const file = "/var/tmp/compose.yaml"
	command := strings.Join(p.protection.probeArgs(record), " ")
	if err := p.on.write(file, fmt.Sprintf(checkedProject, daemon, probeImage, command, recordDir, checkCommand)); err != nil {
		return err
	}
	return p.on.do(ctx, "picket", "apply", "-f", file)
}

func (p *picket) update(ctx context.Context, daemon, record string) error {
	return p.create(ctx, daemon, record)
}

func (p *picket) start(ctx context.Context, f *fleet) error {
	first := f.hosts[0]
	p.daemonSets = daemonSets{on: first, program: "picket", client: first.api("unix", "/run/picket/picket.sock", nil), url: "http://picket"}
	ca, gossip, err := pki.InitFleet(first.dir+"/var/lib/pki", "compare", uint(fleetlevel.Known), time.Now())
	if err != nil {
		return err
	}
	err = errors.Join(os.MkdirAll(filepath.Dir(first.dir+kubeconfigFile), 0o700), // for Helm
		first.do(ctx, "picket", "pki", "user", "admin", "--role=admin", "--dir=/var/lib/pki", "--server="+first.address+":9746", "--out="+kubeconfigFile))
	if err != nil {
		return err
	}
	return each(f.hosts, func(h *machine) error {
		pair, err := ca.IssueHost(pki.Host{Node: h.name, Addresses: []string{h.address}, Door: true}, time.Now())
		if err != nil {
			return err
		}
		err = errors.Join(
			pki.HostKit{CA: ca.TrustedPEM(), Pair: pair, Gossip: gossip}.Write(h.dir+"/etc/picket/pki", true),
			h.write("/etc/picket/picketd.yaml", fmt.Sprintf(picketConfig, h.address, first.address, f.hosts[1].address)),
			startContainerd(ctx, h, withoutCRI))
		if err != nil {
			return err
		}
		if err := h.do(ctx, "ctr", "--namespace=picket", "images", "import", probeArchive); err != nil {
			return err
		}
		return h.serve(ctx, "picketd")
	})
}

func (p *picket) protect(ctx context.Context, to protection) error {
	p.protection = to
	err := p.on.do(ctx, "picket", "protect", fmt.Sprint("--off=", !to.on))
	if err != nil || !to.on {
		return err
	}
	patch := fmt.Sprintf(`--patch={"data": {"max-restarts": "%d"}}`, to.restarts)
	return p.on.do(ctx, "picket", "patch", "configmap/picket-defaults", "--namespace=kube-system", patch)
}
